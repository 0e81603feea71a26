description: Hosts in turn can open no more files.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: no-open-files, target: worker, seconds: 25, expect: contained}]
  - [{fault: no-open-files, target: follower, seconds: 25, expect: contained}]
  - [{fault: no-open-files, target: leader, seconds: 25, expect: contained}]
