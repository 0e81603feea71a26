description: The clocks of hosts in turn are a day behind.
workloads: requests
load: 15
workers: 1
server-agents: true
steps:
  - [{fault: clock-day-behind, target: worker, seconds: 25, expect: contained}]
  - [{fault: clock-day-behind, target: follower, seconds: 25, expect: contained}]
  - [{fault: clock-day-behind, target: leader, seconds: 25, expect: contained}]
