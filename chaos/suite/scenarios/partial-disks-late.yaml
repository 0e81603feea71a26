description: Two servers start before their stores are mounted.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: disk-late, target: majority, seconds: 20, expect: contained}]
