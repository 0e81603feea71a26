description: containerd is dead on nodes in turn.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: containerd-kill, target: worker, seconds: 40, expect: contained}]
  - [{fault: containerd-kill, target: follower, seconds: 40, expect: contained}]
  - [{fault: containerd-kill, target: leader, seconds: 40, expect: contained}]
