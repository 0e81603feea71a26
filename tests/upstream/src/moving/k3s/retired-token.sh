#!/bin/bash
# Signs the token of token.conf anew, as k3s would have before its key was rotated.
# Usage: retired-token.sh FOLDER KEY
set -eu
cd "$1"
encode() { basenc --base64url --wrap=0 | tr -d =; }
claims=$(kubectl --kubeconfig=admin.conf -n shop create token clerk --audience=k3s --duration=24h | cut -d. -f2)
key_id=$(openssl pkey -in "$2" -pubout -outform DER | openssl dgst -sha256 -binary | encode)
signed=$(printf '{"alg":"RS256","kid":"%s"}' "$key_id" | encode).$claims
signature=$(printf %s "$signed" | openssl dgst -sha256 -sign "$2" -binary | encode)
kubectl --kubeconfig=token.conf config set-credentials token --token="$signed.$signature"
