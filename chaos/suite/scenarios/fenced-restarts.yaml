description: A fenced pod keeps running while all processes restart and the leader fails.
workloads: fenced
load: 15
workers: 2
steps:
  - [{fault: rolling-restart, target: servers, seconds: 5}]
  - [{fault: power-off, target: leader, seconds: 20}]
