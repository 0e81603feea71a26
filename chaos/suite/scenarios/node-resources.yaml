description: A node runs out of memory and of tracked connections, and forgets its pods' addresses.
# Only the pod that exceeds its limit is killed, and no new pod gets the address of a running one.
workers: 2
steps:
  - [{fault: out-of-memory, target: worker, seconds: 3}]
  - [{fault: cni-data-loss, target: workers, seconds: 20}]
  - [{fault: conntrack-full, target: worker, seconds: 8}]
