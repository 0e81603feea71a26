description: All machines lose power at once.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: power-off, target: hosts, seconds: 10, expect: contained}]
