description: A follower cannot write its rules, and falls a minute behind.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: rules-refused, target: follower, seconds: 85, expect: contained}]
