description: Keys that were copied after a restore are lost with unsynced writes.
# Run it with --seed 42.
servers: 3
workers: 2
load: 30
steps:
  - - {fault: lost-responses, target: leader, seconds: 4}
  - - {fault: bandwidth, target: majority, seconds: 3}
    - {fault: containerd-slow, target: workers, seconds: 2}
  - - {fault: restore, target: servers, seconds: 5}
  - - {fault: half-open, target: leader, seconds: 4}
    - {fault: out-of-memory, target: worker, seconds: 6}
  - - {fault: certificate-rotation, target: follower, seconds: 2}
  - - {fault: new-addresses, target: servers, seconds: 16}
