description: Only the servers cannot reach a worker, for 5, 20 and 45 s; its pods stay.
workloads: requests
load: 15
workers: 3
steps:
  - [{fault: partition, target: worker, seconds: 5, expect: no-verdict}]
  - [{fault: partition, target: worker, seconds: 20, expect: no-verdict}]
  - [{fault: partition, target: worker, seconds: 45, expect: no-verdict}]
