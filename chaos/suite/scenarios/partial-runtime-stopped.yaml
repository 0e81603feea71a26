description: containerd hangs on nodes in turn.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: containerd-pause, target: worker, seconds: 40, expect: contained}]
  - [{fault: containerd-pause, target: follower, seconds: 40, expect: contained}]
  - [{fault: containerd-pause, target: leader, seconds: 40, expect: contained}]
