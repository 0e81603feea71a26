apiVersion: kubeadm.k8s.io/v1beta4
kind: JoinConfiguration
discovery:
  bootstrapToken: {apiServerEndpoint: "@ENDPOINT@", token: "@TOKEN@", unsafeSkipCAVerification: true}
nodeRegistration: {imagePullPolicy: Never}
patches: {directory: /etc/kubernetes/patches}
