description: Containers are killed while all servers are down.
# Run it with --seed 69.
servers: 3
workers: 2
load: 30
steps:
  - - {fault: terminate, target: leader, seconds: 17}
  - - {fault: clock-skew, target: follower, seconds: 5}
  - - {fault: bit-rot, target: follower, seconds: 4}
  - - {fault: container-kill, target: worker, seconds: 2}
    - {fault: terminate, target: servers, seconds: 2}
    - {fault: one-way-partition, target: follower, seconds: 3}
  - - {fault: truncated-log, target: leader, seconds: 3}
