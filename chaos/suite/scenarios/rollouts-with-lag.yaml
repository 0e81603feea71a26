description: Fifty rollouts fail no request while a node's proxy lags by half a second.
workloads: requests
load: 15
steps:
  - [{fault: rollouts-with-lag, target: worker}]
