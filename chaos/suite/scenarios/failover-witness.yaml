description: Two servers and a witness lose power in turn.
workloads: requests
load: 15
witness: true
workers: 0
server-agents: true
steps:
  - [{fault: power-off, target: leader, seconds: 15, expect: failover}]
  # The other server leads now.
  - [{fault: power-off, target: leader, seconds: 15, expect: failover}]
  - [{fault: power-off, target: follower, hosts: [s3], seconds: 20, expect: no-verdict}]
  # Only the witness has the latest writes, so it has to win the election and hand over.
  - [{fault: partition, target: follower, seconds: 4}, {fault: power-off, target: leader, after: 3, seconds: 15}]
