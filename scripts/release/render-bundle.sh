#!/usr/bin/env bash
# Prints a chart as plain YAML, for kubectl and kustomize.
#   scripts/release/render-bundle.sh CHART [HELM-OPTION]...
set -euo pipefail
helm=${CARILLON_CACHE:-$HOME/.cache/carillon}/bin/helm
chart=${1:?usage: scripts/release/render-bundle.sh CHART [HELM-OPTION]...}
namespace=carillon-system
objects=$("$helm" template carillon "$chart" --namespace $namespace --kube-version 1.34.0 "${@:2}")

cat <<END
# The operator of Carillon, for kubectl apply --server-side -f. Generated from charts/carillon
# by scripts/release/render-bundle.sh.
---
apiVersion: v1
kind: Namespace
metadata:
  name: $namespace
  labels:
    pod-security.kubernetes.io/enforce: restricted
END
# Remove the annotations that are for Helm only, and then the empty `annotations` of the CRDs.
sed -e '/^ *helm\.sh\//d' -e '/^# Source: /d' -e 's|managed-by: Helm|managed-by: kubectl|' <<<"$objects" |
    sed -e '/^  annotations:$/{N;/\n    /!D}'
