description: Two leaders follow each other in one term, which openraft allows.
# Run it with --seed 10.
servers: 3
workers: 2
load: 30
steps:
  - - {fault: clock-skew, target: majority, seconds: 11}
  - - {fault: conntrack-full, target: worker, seconds: 2}
    - {fault: restart-loop, target: leader, seconds: 4}
  - - {fault: conntrack-full, target: worker, seconds: 2}
  - - {fault: container-kill, target: workers, seconds: 2}
    - {fault: delay, target: follower, seconds: 2}
  - - {fault: one-way-partition, target: leader, seconds: 3}
    - {fault: containerd-pause, target: worker, seconds: 6}
  - - {fault: packet-loss, target: follower, seconds: 6}
    - {fault: pause, target: majority, seconds: 3}
