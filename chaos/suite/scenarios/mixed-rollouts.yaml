description: Fifty rollouts fail no request while a worker stays at release 0.3.0.
workloads: requests
load: 15
keep-old: [w1]
steps:
  - [{fault: rolling-restart, target: servers}]
  - [{fault: rollouts, target: worker}]
