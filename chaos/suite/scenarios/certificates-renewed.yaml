description: Servers and an agent renew their certificates under traffic.
# Afterwards all connections are made anew, with the new certificates.
workers: 2
steps:
  - [{fault: certificate-rotation, target: leader}]
  - [{fault: certificate-rotation, target: follower}]
  - [{fault: certificate-rotation, target: worker}]
  - [{fault: half-open, target: servers, seconds: 10}]
