# shellcheck shell=bash
# The part of an id before the first dot is its tenant. Colleagues can find, list and add each other.
export CARILLON_NODE__CLUSTER__TENANT_SEPARATOR=.
export CARILLON_NODE__CLIENTS__SEARCHABLE=true CARILLON_NODE__CLIENTS__CAN_ADD=everyone

# A new secret for each run. server.ts signs tokens with it, and the node verifies them.
TOKEN_SECRET=$(node --print 'crypto.randomBytes(32).toString("base64url")')
export TOKEN_SECRET CARILLON_NODE__AUTH__JWKS=$PWD/jwks.json
echo "{\"keys\": [{\"kty\": \"oct\", \"k\": \"$TOKEN_SECRET\"}]}" >jwks.json
