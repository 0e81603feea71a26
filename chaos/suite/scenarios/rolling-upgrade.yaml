description: Every server and agent is restarted under traffic.
# With --upgrade-from, the first step is an upgrade that is rolled back, the second a complete one.
# No request may fail and no container restart.
workers: 2
steps:
  - [{fault: rollback, target: follower, seconds: 4}]
  - [{fault: rolling-restart, target: servers, seconds: 10}]
  - [{fault: rolling-restart, target: servers, seconds: 10}]
