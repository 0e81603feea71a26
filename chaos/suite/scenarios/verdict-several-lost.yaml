description: Two of four workers lose their links for 5, 20 and 45 s; all pods stay.
workloads: requests
load: 15
workers: 4
steps:
  - [{fault: link-down, target: workers, hosts: [w1, w2], seconds: 5, expect: pods-stay}]
  - [{fault: link-down, target: workers, hosts: [w1, w2], seconds: 20, expect: pods-stay}]
  - [{fault: link-down, target: workers, hosts: [w1, w2], seconds: 45, expect: pods-stay}]
  # The last one to return looks like a single lost machine.
  - - {fault: link-down, target: worker, hosts: [w1], seconds: 5}
    - {fault: link-down, target: worker, hosts: [w2], seconds: 20, expect: pods-stay}
