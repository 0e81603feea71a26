description: The clocks of hosts in turn are a day ahead.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: clock-day-ahead, target: worker, seconds: 25, expect: contained}]
  - [{fault: clock-day-ahead, target: follower, seconds: 25, expect: contained}]
  - [{fault: clock-day-ahead, target: leader, seconds: 25, expect: contained}]
