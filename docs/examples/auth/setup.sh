#!/usr/bin/env bash
# Creates the certificates and keys for node.toml in the directory local.
set -euo pipefail
cd "$(dirname "$0")"
umask 077
mkdir local
cd local

# All TLS libraries support this curve. Browsers reject certificates with Ed25519.
new_key=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes)

# The CA, which issues the certificates of nodes and admins.
openssl req -x509 "${new_key[@]}" -days 30 -subj /CN=carillon-ca -keyout ca.key -out ca.pem \
    -addext keyUsage=critical,keyCertSign

# issue NAME SUBJECT_ALTERNATIVE_NAMES: issues the certificate NAME.pem with the key NAME.key.
issue() {
    openssl req -new "${new_key[@]}" -subj "/CN=$1" -keyout "$1.key" -out "$1.csr"
    openssl x509 -req -in "$1.csr" -CA ca.pem -CAkey ca.key -days 30 -out "$1.pem" \
        -extfile <(printf 'subjectAltName=%s\nextendedKeyUsage=serverAuth,clientAuth\n' "$2")
}
issue node URI:carillon://demo/node/n1,IP:127.0.0.1
issue admin URI:carillon://demo/admin/me

# The key that signs and verifies user tokens.
secret=$(openssl rand -base64 32 | tr '+/' '-_' | tr -d '=')
echo "{\"keys\": [{\"kty\": \"oct\", \"kid\": \"key-1\", \"alg\": \"HS256\", \"k\": \"$secret\"}]}" >jwks.json

# No API keys yet.
touch api-keys.toml

# The node's access to the local S3 server, which accepts any key.
printf 'export CARILLON_MEDIA_AWS_%s\n' ENDPOINT=http://127.0.0.1:7910 ALLOW_HTTP=true REGION=us-east-1 \
    ACCESS_KEY_ID=example SECRET_ACCESS_KEY=example >bucket.env
