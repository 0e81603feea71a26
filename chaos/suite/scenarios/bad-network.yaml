description: Partial partitions, loss, delay, duplicates, little bandwidth and a flapping link.
# None of them takes the majority away.
workers: 0
steps:
  - [{fault: bridge-partition, target: leader, seconds: 17}]
  - [{fault: one-way-partition, target: leader, seconds: 17}]
  - [{fault: client-partition, target: leader, seconds: 3}]
  - [{fault: packet-loss, target: leader, seconds: 5}]
  - [{fault: delay, target: leader, seconds: 5}]
  - [{fault: packet-duplication, target: servers, seconds: 4}]
  - [{fault: bandwidth, target: leader, seconds: 5}]
  - [{fault: link-flap, target: leader, seconds: 5}]
