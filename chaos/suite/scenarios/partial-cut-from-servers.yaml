description: A follower, the leader, then a worker loses its way to the servers.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: partition, target: follower, seconds: 35, expect: contained}]
  - [{fault: partition, target: leader, seconds: 35, expect: contained}]
  - [{fault: partition, target: worker, seconds: 35, expect: contained}]
