description: A follower, then the leader starts before its store is mounted.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: disk-late, target: follower, seconds: 20, expect: contained}]
  - [{fault: disk-late, target: leader, seconds: 20, expect: contained}]
