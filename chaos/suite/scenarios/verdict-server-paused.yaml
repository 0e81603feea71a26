description: The leader, then all servers are paused for 5, 20 and 45 s; all pods stay.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: pause, target: leader, seconds: 5, expect: no-verdict}]
  - [{fault: pause, target: leader, seconds: 20, expect: no-verdict}]
  - [{fault: pause, target: leader, seconds: 45, expect: no-verdict}]
  - [{fault: pause, target: servers, seconds: 5, expect: no-verdict}]
  - [{fault: pause, target: servers, seconds: 20, expect: no-verdict}]
  - [{fault: pause, target: servers, seconds: 45, expect: no-verdict}]
