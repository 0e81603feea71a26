description: A worker is cut off for 80 s; afterwards each server is paused in turn.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: partition, target: worker, seconds: 80, expect: contained}]
  - [{fault: pause, target: follower, hosts: [s1], seconds: 28, expect: contained}]
  - [{fault: pause, target: follower, hosts: [s2], seconds: 28, expect: contained}]
  - [{fault: pause, target: follower, hosts: [s3], seconds: 28, expect: contained}]
