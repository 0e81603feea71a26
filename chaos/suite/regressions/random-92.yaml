description: The status of a member has a new term and the former leader.
# Run it with --seed 92.
servers: 3
workers: 2
load: 30
steps:
  - - {fault: link-flap, target: servers, seconds: 3}
  - - {fault: client-partition, target: follower, seconds: 6}
  - - {fault: read-only-disk, target: follower, seconds: 3}
    - {fault: compaction, target: servers, seconds: 5}
  - - {fault: power-off, target: leader, seconds: 3}
    - {fault: power-off, target: workers, seconds: 4}
  - - {fault: pause, target: leader, seconds: 5}
  - - {fault: nftables-flush, target: worker, seconds: 3}
    - {fault: bandwidth, target: majority, seconds: 2}
  - - {fault: container-kill, target: workers, seconds: 28}
    - {fault: clock-jump, target: follower, seconds: 4}
