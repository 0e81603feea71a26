description: The leader, then most servers are overloaded for 5, 20 and 45 s; all pods stay.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: overload, target: leader, seconds: 5, expect: no-verdict}]
  - [{fault: overload, target: leader, seconds: 20, expect: no-verdict}]
  - [{fault: overload, target: leader, seconds: 45, expect: no-verdict}]
  - [{fault: overload, target: majority, seconds: 5, expect: no-verdict}]
  - [{fault: overload, target: majority, seconds: 20, expect: no-verdict}]
  - [{fault: overload, target: majority, seconds: 45, expect: no-verdict}]
