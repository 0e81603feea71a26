description: A fourth server joins under load, votes and leaves, twice.
# Agents learn of it, and must not depend on it afterwards.
workers: 1
steps:
  - [{fault: add-member, target: follower, seconds: 5}]
  - [{fault: add-member, target: follower, seconds: 0}]
