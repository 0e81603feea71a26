description: The rules of nodes are flushed in turn.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: nftables-flush, target: worker, seconds: 20, expect: contained}]
  - [{fault: nftables-flush, target: follower, seconds: 20, expect: contained}]
  - [{fault: nftables-flush, target: leader, seconds: 20, expect: contained}]
