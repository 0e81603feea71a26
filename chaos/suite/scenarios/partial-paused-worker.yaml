description: A worker's machine is paused for a minute.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: machine-pause, target: worker, seconds: 60, expect: contained}]
