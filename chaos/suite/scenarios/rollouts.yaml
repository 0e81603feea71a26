description: Fifty rollouts of an app that exits at once on SIGTERM fail no request.
workloads: requests
load: 15
steps:
  - [{fault: rollouts, target: worker}]
