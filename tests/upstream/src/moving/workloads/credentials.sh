#!/bin/bash
# Makes the kubeconfigs token.conf and alice.conf from admin.conf, and the keys of the webhook.
# Usage: credentials.sh FOLDER
set -eu
cd "$1"
export KUBECONFIG=admin.conf
new_key=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc)

openssl req -x509 "${new_key[@]}" -subj /CN=converter -addext subjectAltName=DNS:converter.shop.svc \
    -addext basicConstraints=CA:FALSE -keyout converter.key -out converter.crt
kubectl -n shop create secret tls converter --key=converter.key --cert=converter.crt

openssl req -new "${new_key[@]}" -subj /CN=alice -keyout alice.key -out alice.csr
kubectl create --filename=- <<END
apiVersion: certificates.k8s.io/v1
kind: CertificateSigningRequest
metadata: {name: alice}
spec:
  signerName: kubernetes.io/kube-apiserver-client
  usages: [client auth]
  request: $(base64 -w0 alice.csr)
END
kubectl certificate approve alice
kubectl wait csr/alice --for=jsonpath='{.status.certificate}' --timeout=2m
kubectl get csr/alice --output=jsonpath='{.status.certificate}' | base64 -d >alice.crt

as_user() {
    cp admin.conf "$1.conf"
    kubectl --kubeconfig="$1.conf" config set-credentials "$1" "${@:2}"
    kubectl --kubeconfig="$1.conf" config set-context --current --user="$1"
}
as_user alice --client-certificate=alice.crt --client-key=alice.key --embed-certs
as_user token --token="$(kubectl -n shop create token clerk --duration=24h)"
