description: A host gets a second delay.
# Run it with --seed 53.
servers: 3
workers: 2
load: 30
steps:
  - - {fault: kill, target: workers, seconds: 4}
    - {fault: delay, target: leader, seconds: 4}
  - - {fault: out-of-memory, target: worker, seconds: 2}
    - {fault: delay, target: leader, seconds: 5}
  - - {fault: kill, target: workers, seconds: 2}
  - - {fault: one-way-partition, target: leader, seconds: 2}
    - {fault: clock-drift, target: majority, seconds: 3}
  - - {fault: out-of-memory, target: worker, seconds: 5}
    - {fault: half-open, target: leader, seconds: 6}
  - - {fault: rollback, target: leader, seconds: 2}
  - - {fault: out-of-memory, target: worker, seconds: 3}
