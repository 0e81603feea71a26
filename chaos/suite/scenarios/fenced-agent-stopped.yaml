description: The agent of a fenced pod hangs, is killed, and is stopped.
workloads: fenced
load: 15
workers: 2
steps:
  - [{fault: pause, target: worker, seconds: 28, expect: takeover}]
  - [{fault: kill, target: worker, seconds: 28, expect: takeover}]
  - [{fault: terminate, target: worker, seconds: 28, expect: takeover}]
