# The audit policy under --profile cis (3.2). Only changes of rights are logged with their bodies: other
# objects may hold passwords.
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
# Health checks and heartbeats would push all else out of the files.
- level: None
  nonResourceURLs: [/healthz*, /livez*, /readyz*, /version]
- level: None
  userGroups: ["system:nodes"]
  nonResourceURLs: [/kontiki/v1/announcements]
- level: None
  verbs: [get, update]
  resources: [{group: coordination.k8s.io, resources: [leases]}]
- level: Request
  verbs: [create, update, patch]
  resources: [{group: rbac.authorization.k8s.io}]
- level: Metadata
