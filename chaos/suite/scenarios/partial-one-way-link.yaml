description: Hosts in turn only send or only receive.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: one-way-link, target: worker, seconds: 25, expect: contained}]
  - [{fault: one-way-link, target: follower, seconds: 25, expect: contained}]
  - [{fault: one-way-link, target: leader, seconds: 25, expect: contained}]
