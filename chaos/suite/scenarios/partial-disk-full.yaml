description: The disks of hosts fill up in turn.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: disk-full, target: worker, seconds: 30, expect: contained}]
  - [{fault: disk-full, target: follower, seconds: 30, expect: contained}]
  - [{fault: disk-full, target: leader, seconds: 30, expect: contained}]
