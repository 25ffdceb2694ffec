# The cluster posts each new message to server.ts, and signs it with this secret.
echo "whsec_$(head -c 32 /dev/urandom | base64)" >webhook-secret
export CARILLON_NODE__WEBHOOKS__URL=http://127.0.0.1:$PORT/
export CARILLON_NODE__WEBHOOKS__SECRET_FILE=$PWD/webhook-secret
# The assistant answers only in the conversation itself, so users cannot reply in threads.
export CARILLON_NODE__CLIENTS__RESERVED_KINDS='["thread"]'
