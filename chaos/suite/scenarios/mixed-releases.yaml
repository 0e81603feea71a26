description: A server and an agent stay at release 0.2.0; the old node is judged by its Lease.
workloads: requests
load: 15
keep-old: [s3, w3]
workers: 3
steps:
  # The old release has made the pods.
  - [{fault: rolling-restart, target: servers}]
  # An old leader knows only Leases, so new agents have to renew them as often as old ones.
  - [{fault: move-leader, target: servers, hosts: [s3]}]
  - [{fault: wait, target: servers, seconds: 50, expect: no-verdict}]
  - [{fault: move-leader, target: servers, hosts: [s1]}]
  - [{fault: kill, target: worker, hosts: [w1], seconds: 20, expect: no-verdict}]
  # A pod of the old release goes no sooner than it did there; its successor goes at once.
  - [{fault: power-off, target: worker, hosts: [w1], seconds: 30, expect: pods-stay}]
  - [{fault: power-off, target: worker, hosts: [w1], seconds: 55}]
  - [{fault: power-off, target: worker, hosts: [w1], seconds: 15, expect: failover}]
  - [{fault: power-off, target: worker, hosts: [w3], seconds: 60, expect: lease}]
