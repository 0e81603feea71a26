description: After a restore and after a recovery, one of five servers comes back with its old data.
# It must not serve that data, win an election, or disturb the new cluster.
servers: 5
workers: 0
steps:
  - [{fault: restore, target: servers, seconds: 3}]
  - [{fault: recover, target: majority, seconds: 1}]
