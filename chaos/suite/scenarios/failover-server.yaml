description: The leader, then a follower loses power, each with its agent and pods.
workloads: requests
load: 15
workers: 0
server-agents: true
steps:
  - [{fault: power-off, target: leader, seconds: 15, expect: failover}]
  - [{fault: power-off, target: follower, seconds: 15, expect: failover}]
