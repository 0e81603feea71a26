#!/bin/bash
# Makes the authorities and keys that all servers of k3s share. Usage: authorities.sh FOLDER
set -eu
mkdir -p "$1"/{tls/etcd,cred,db,manifests}
cd "$1/tls"

authority() {
    openssl ecparam -name prime256v1 -genkey -noout -out "$1.key"
    openssl req -x509 -new -key "$1.key" -subj "/CN=$2-ca@$(date +%s)" -set_serial 0 -days 3650 \
        -addext keyUsage=critical,digitalSignature,keyEncipherment,keyCertSign -out "$1.crt"
}
authority server-ca k3s-server
authority client-ca k3s-client
authority request-header-ca k3s-request-header
authority etcd/server-ca etcd-server
authority etcd/peer-ca etcd-peer

# After a rotation the new key comes first. The scenario signs a token with the retired one.
openssl genrsa -traditional -out service.current.key 2048
openssl genrsa -traditional -out "$1.retired.key" 2048
cat service.current.key "$1.retired.key" >service.key

cd ..
password=$(openssl rand -hex 16)
echo "K10$(sha256sum <tls/server-ca.crt | cut -d' ' -f1)::server:$password" >token
printf '%s\n' "$password,node,node,k3s:agent" "$password,server,server,k3s:server" >cred/passwd
cat >cred/encryption-config.json <<END
{"kind": "EncryptionConfiguration", "apiVersion": "apiserver.config.k8s.io/v1", "resources": [
  {"resources": ["secrets"], "providers": [
    {"aescbc": {"keys": [{"name": "aescbckey", "secret": "$(openssl rand -base64 32)"}]}}, {"identity": {}}]}]}
END
