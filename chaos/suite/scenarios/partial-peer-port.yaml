description: A follower, then the leader loses port 2380.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: peer-port-cut, target: follower, seconds: 35, expect: contained}]
  - [{fault: peer-port-cut, target: leader, seconds: 35, expect: contained}]
