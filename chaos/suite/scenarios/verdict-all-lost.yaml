description: All workers lose their links for 5, 20 and 45 s; all pods stay.
workloads: requests
load: 15
workers: 2
steps:
  - [{fault: link-down, target: workers, seconds: 5, expect: pods-stay}]
  - [{fault: link-down, target: workers, seconds: 20, expect: pods-stay}]
  - [{fault: link-down, target: workers, seconds: 45, expect: pods-stay}]
  # One returns well before the other.
  - - {fault: partition, target: worker, hosts: [w1], seconds: 45}
    - {fault: link-down, target: worker, hosts: [w2], seconds: 65, expect: pods-stay}
