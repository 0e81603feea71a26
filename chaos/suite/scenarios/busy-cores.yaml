description: Other work saturates all cores; no node is marked as lost.
workloads: requests
load: 15
workers: 3
steps:
  - [{fault: busy-cores, target: servers, seconds: 60, expect: no-verdict}]
