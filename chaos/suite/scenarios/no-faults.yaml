description: Nothing is injected; no node is marked as lost, whatever else the machine does.
workloads: requests
load: 15
workers: 3
steps:
  - [{fault: wait, target: servers, seconds: 60, expect: no-verdict}]
