description: Disks return errors, on the leader and on all servers.
# A write whose fsync failed must not be acknowledged.
workers: 0
steps:
  - [{fault: fsync-error, target: leader, seconds: 17}]
  - [{fault: fsync-error, target: servers, seconds: 3}]
  - [{fault: disk-failure, target: leader, seconds: 4}]
  - [{fault: disk-failure, target: servers, seconds: 2}]
  - [{fault: read-only-disk, target: leader, seconds: 6}]
  - [{fault: read-only-disk, target: servers, seconds: 3}]
