description: A worker loses power for longer than the grace period.
# Its pods are replaced, also though the leader changes meanwhile.
workers: 2
steps:
  - [{fault: power-off, target: worker, seconds: 60}, {fault: kill, target: leader, seconds: 2}]
