# Settings for three servers in production. Replace the addresses and names, and copy this file to
# /etc/kontiki/config.yaml on each server before its first start. It is not for agents, which refuse
# the keys of servers. docs/install/checklist.md has the other steps.
#
# The second and the third server also need `join` and `token`. `install.sh --join` writes them.

# One address for the API, which the leading server has: a free one in the network of all servers.
# Without such a network, leave it out and put a load balancer in front of port 6443.
vip: 192.0.2.10
# The name under which clients reach that address or load balancer.
tls-san: [api.example.com]

# Free addresses in the nodes' network for Gateways and Services of type LoadBalancer. They move when
# a node fails. An Ingress has only the nodes' own addresses.
#load-balancer-pool: [192.0.2.200-192.0.2.250]

# Addresses of pods and Services. They must not overlap your networks, and cannot be changed later.
cluster-cidr: [10.42.0.0/16]
service-cidr: [10.43.0.0/16]

# A backup every hour, to a bucket that exists.
backup-s3-endpoint: https://s3.example.com
backup-s3-region: eu-central-1
backup-s3-bucket: my-backups
backup-s3-prefix: production
# A file with mode 600 and these lines:
#   [default]
#   aws_access_key_id = KEY
#   aws_secret_access_key = SECRET
backup-s3-credentials-file: /etc/kontiki/s3-credentials
# A file with mode 600 whose first line is the passphrase, the same on all servers. It encrypts the
# backups. Keep a copy outside the cluster: without it, nothing can be restored.
backup-passphrase-file: /etc/kontiki/backup-passphrase

# Certificates for Ingresses and Gateways that ask for them. This accepts the terms of Let's Encrypt.
acme: letsencrypt,admin@example.com

# What pods must leave to Kontiki, containerd and the operating system.
kube-reserved: [cpu=300m, memory=500Mi]
system-reserved: [cpu=200m, memory=500Mi]
