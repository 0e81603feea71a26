description: Clocks of servers drift, and jump by minutes and by a year.
# Leases must not end early, nodes must not be declared lost, and certificates must work afterwards.
workers: 2
steps:
  - [{fault: clock-skew, target: leader, seconds: 6}]
  - [{fault: clock-skew, target: servers, seconds: 6}]
  - [{fault: clock-jump, target: leader, seconds: 25}]
  - [{fault: clock-drift, target: servers, seconds: 8}]
  - [{fault: kill, target: follower, seconds: 1}]
