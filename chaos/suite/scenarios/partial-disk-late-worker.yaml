description: A worker starts before its data folder is mounted.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: disk-late, target: worker, seconds: 20, expect: contained}]
