description: All links are down for 5, 20 and 45 s, and one for longer; all pods stay.
workloads: requests
load: 15
workers: 2
steps:
  - - {fault: link-down, target: servers, seconds: 5}
    - {fault: link-down, target: worker, hosts: [w1], seconds: 5}
    - {fault: link-down, target: worker, hosts: [w2], seconds: 20, expect: pods-stay}
  - - {fault: link-down, target: servers, seconds: 20}
    - {fault: link-down, target: worker, hosts: [w1], seconds: 20}
    - {fault: link-down, target: worker, hosts: [w2], seconds: 35, expect: pods-stay}
  - - {fault: link-down, target: servers, seconds: 45}
    - {fault: link-down, target: worker, hosts: [w1], seconds: 45}
    - {fault: link-down, target: worker, hosts: [w2], seconds: 60, expect: pods-stay}
