description: A follower, then the leader loses port 6443.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: api-port-cut, target: follower, seconds: 35, expect: contained}]
  - [{fault: api-port-cut, target: leader, seconds: 35, expect: contained}]
