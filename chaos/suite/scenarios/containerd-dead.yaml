description: containerd is killed, hangs and is slow.
# Containers keep serving. Pods that were starting or stopping at the time leave nothing behind.
workers: 2
steps:
  - [{fault: containerd-kill, target: workers, seconds: 10}]
  - [{fault: containerd-pause, target: worker, seconds: 10}]
  - [{fault: containerd-slow, target: workers, seconds: 10}]
