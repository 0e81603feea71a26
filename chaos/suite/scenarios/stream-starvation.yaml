description: Watchers get no events for a while, because other streams block their connections.
# Afterwards each has to get every event, or an error if it was compacted.
workers: 0
steps:
  - [{fault: stream-starvation, target: servers, seconds: 3}]
  - [{fault: stream-starvation, target: servers, seconds: 15}]
