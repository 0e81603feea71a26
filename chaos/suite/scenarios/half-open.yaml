description: The connections of the leader, then of all servers, go silent.
# Members, agents and clients have to give them up and connect again.
workers: 2
steps:
  - [{fault: half-open, target: leader, seconds: 8}]
  - [{fault: half-open, target: servers, seconds: 25}]
