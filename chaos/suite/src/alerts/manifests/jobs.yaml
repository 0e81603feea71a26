apiVersion: v1
kind: Namespace
metadata: {name: jobs}
---
apiVersion: batch/v1
kind: Job
metadata: {name: broken, namespace: jobs}
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      containers: [{name: broken, image: "kontiki.dev/demo-web:v1", args: [exit, "1"]}]
---
# The rehearsal writes its status, since it cannot wait for 13 hours.
apiVersion: batch/v1
kind: Job
metadata: {name: endless, namespace: jobs}
spec:
  managedBy: kontiki.dev/chaos
  template:
    spec:
      restartPolicy: Never
      containers: [{name: endless, image: "kontiki.dev/demo-web:v1", args: [exit, "1"]}]
