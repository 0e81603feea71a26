description: The leader commits forwarded writes, and its responses are lost.
# Followers send them again, and none may be applied twice.
workers: 0
steps:
  - [{fault: lost-responses, target: leader, seconds: 8}]
  - [{fault: lost-responses, target: leader, seconds: 8}]
  - [{fault: lost-responses, target: leader, seconds: 8}]
