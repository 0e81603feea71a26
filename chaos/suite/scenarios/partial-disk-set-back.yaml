description: Hosts in turn reboot with an older copy of their disks.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: disk-set-back, target: worker, seconds: 10, expect: contained}]
  - [{fault: disk-set-back, target: follower, seconds: 10, expect: contained}]
  - [{fault: disk-set-back, target: leader, seconds: 10, expect: contained}]
