description: Peer connections of a follower, then of the leader work in one direction.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: one-way-partition, target: follower, seconds: 35, expect: contained}]
  - [{fault: one-way-partition, target: leader, seconds: 35, expect: contained}]
