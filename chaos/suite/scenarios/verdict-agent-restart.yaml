description: An agent is down for 5, 20 and 45 s; its pods stay.
workloads: requests
load: 15
workers: 3
steps:
  - [{fault: kill, target: worker, seconds: 5, expect: no-verdict}]
  - [{fault: kill, target: worker, seconds: 20, expect: no-verdict}]
  - [{fault: kill, target: worker, seconds: 45, expect: no-verdict}]
