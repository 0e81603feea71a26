description: A worker loses port 6443, and its rules fall a minute behind.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: api-port-cut, target: worker, seconds: 85, expect: contained}]
