# For scripts/check/contract.sh. Only carillon.v1 is a promise to clients.
version: v2
modules:
  - path: proto
    excludes:
      - proto/carillon/admin
      - proto/carillon/internal
breaking:
  use:
    - PACKAGE
