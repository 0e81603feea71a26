description: Pods that end while a server fails, and its nodes hear nothing, fail no request.
workloads: requests
load: 15
workers: 3
steps:
  - [{fault: rollouts-with-failing-servers, target: workers, seconds: 12}]
