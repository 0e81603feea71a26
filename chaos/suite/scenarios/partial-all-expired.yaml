description: All machines return after their certificates have expired.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: certificates-expired, target: hosts, seconds: 1, expect: contained}]
  - [{fault: token-expired, target: hosts, seconds: 1, expect: contained}]
