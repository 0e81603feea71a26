description: A backup is restored while clients watch, and an old member comes back.
# Watchers have to list again. Nodes have to remove pods that the backup does not know.
# The keys are copied by hand just before a power loss, and have to survive it.
workers: 2
steps:
  - [{fault: restore, target: servers, seconds: 8}]
  - [{fault: power-off, target: servers, seconds: 1}]
