description: A worker loses power; requests fail for 3 s, and pods move within 10 s.
workloads: requests
load: 15
workers: 3
steps:
  - [{fault: power-off, target: worker, seconds: 15, expect: failover}]
