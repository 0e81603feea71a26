description: The node of a fenced pod loses power.
workloads: fenced
load: 15
workers: 2
steps:
  - [{fault: power-off, target: worker, seconds: 28, expect: takeover}]
