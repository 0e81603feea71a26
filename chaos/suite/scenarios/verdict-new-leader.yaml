description: The leader is down for 5, 20 and 45 s, and leadership moves; all pods stay.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: kill, target: leader, seconds: 5, expect: no-verdict}]
  - [{fault: kill, target: leader, seconds: 20, expect: no-verdict}]
  - [{fault: kill, target: leader, seconds: 45, expect: no-verdict}]
  - [{fault: move-leader, target: servers, seconds: 20, expect: no-verdict}, {fault: kill, target: worker, seconds: 20}]
