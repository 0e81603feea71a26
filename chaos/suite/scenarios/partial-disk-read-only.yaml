description: The disks of hosts are read-only in turn.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: read-only-disk, target: worker, seconds: 25, expect: contained}]
  - [{fault: read-only-disk, target: follower, seconds: 25, expect: contained}]
  - [{fault: read-only-disk, target: leader, seconds: 25, expect: contained}]
