description: A worker loses the servers, briefly and for longer than the grace period.
# When it is back, it removes the pods that were replaced meanwhile.
workers: 2
steps:
  - [{fault: partition, target: worker, seconds: 6}]
  - [{fault: partition, target: worker, seconds: 60}]
