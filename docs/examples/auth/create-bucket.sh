#!/usr/bin/env bash
# Creates the bucket for files in the local S3 server, and lets the page upload to it.
set -euo pipefail
bucket=http://127.0.0.1:7910/chat
put=(curl --silent --show-error --fail --output /dev/null --request PUT)

# The server may still be starting.
"${put[@]}" --retry 6 --retry-connrefused "$bucket"
"${put[@]}" "$bucket?cors" --header 'content-type: application/xml' --data-binary @- <<'XML'
<CORSConfiguration>
  <CORSRule>
    <AllowedOrigin>http://127.0.0.1:7010</AllowedOrigin>
    <AllowedMethod>PUT</AllowedMethod>
    <AllowedMethod>GET</AllowedMethod>
    <AllowedHeader>*</AllowedHeader>
  </CORSRule>
</CORSConfiguration>
XML
