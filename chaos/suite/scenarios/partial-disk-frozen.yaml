description: The disks of hosts in turn answer no write.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: disk-frozen, target: worker, seconds: 25, expect: contained}]
  - [{fault: disk-frozen, target: follower, seconds: 25, expect: contained}]
  - [{fault: disk-frozen, target: leader, seconds: 25, expect: contained}]
