description: A link is congested for 5, 20 and 45 s, and down for 5 s; all pods stay.
workloads: requests
load: 15
workers: 3
steps:
  - [{fault: slow-link, target: worker, seconds: 5, expect: no-verdict}]
  - [{fault: slow-link, target: worker, seconds: 20, expect: no-verdict}]
  - [{fault: slow-link, target: worker, seconds: 45, expect: no-verdict}]
  - [{fault: link-down, target: worker, seconds: 5, expect: pods-stay}]
