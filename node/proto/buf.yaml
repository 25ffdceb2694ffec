# For scripts/check/contract.sh. carillon.v1 and carillon.admin.v1 are promises to clients.
version: v2
modules:
  - path: proto
    excludes:
      - proto/carillon/internal
breaking:
  use:
    - PACKAGE
