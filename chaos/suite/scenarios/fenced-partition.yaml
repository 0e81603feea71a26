description: The node of a fenced pod loses the servers, then its link, but not the volume.
workloads: fenced
load: 15
workers: 2
steps:
  - [{fault: partition, target: worker, seconds: 28, expect: takeover}]
  - [{fault: link-down, target: worker, seconds: 28, expect: takeover}]
