#!/usr/bin/env bash
# Checks the Helm chart (lint, golden files, schema), the alerts (promtool, unit tests), their runbooks
# and panels. If METRICS names files with responses to GET /metrics, also checks that the metrics of the
# alerts and the dashboard exist. Compares the CRDs with the last release. Needs no running cluster.
set -euo pipefail
cd "$(dirname "$0")/../.."
bin=${CARILLON_CACHE:-$HOME/.cache/carillon}/bin
chart=charts/carillon
promtool=$(command -v promtool || echo "$bin/promtool")

required=(--values "$chart/tests/cases/default.yaml")
"$bin/helm" lint --quiet --strict $chart "${required[@]}" --set crds.install=true
for values in $chart/tests/cases/*.yaml; do
    "$bin/helm" lint --quiet --strict $chart --values "$values"
done
scripts/build/render-charts.sh --check
scripts/check/crds.py --self-test
scripts/check/crds.py

# rejects WHAT OPTION...: checks that helm rejects the options, and that the error names WHAT.
rejects() {
    local what=$1
    shift
    if answer=$("$bin/helm" template carillon $chart --kube-version 1.34.0 "${required[@]}" "$@" 2>&1); then
        echo "error: helm accepts the invalid options $*" >&2
        exit 1
    fi
    grep -q "$what" <<<"$answer" || {
        echo "error: helm rejects $*, but the error does not name $what: $answer" >&2
        exit 1
    }
}
rejects 'nodeImage.repository is not set' --set nodeImage.repository=
rejects scope --set scope=world
rejects replica --set replica=3
rejects leaseDurationSeconds --set leaseDurationSeconds=1
rejects namespace --set namespace=a
rejects digest --set image.digest=latest
rejects digests --set-json 'nodeImage.digests={"0.3.0":"latest"}'
rejects interval --set monitoring.podMonitor.interval=often
rejects serviceAccount.name --set serviceAccount.create=false
required=()
rejects 'image.repository is not set'

"$promtool" check rules --lint=all $chart/files/alerts.yaml >/dev/null
"$promtool" test rules $chart/tests/alerts_test.yaml >/dev/null

# Each kind of problem and each alert has a runbook, and each runbook has one of them.
kinds=$(sed -n 's/^ *PROBLEM_KIND_\([A-Z_]*\) = [1-9].*/\L_\1/p' node/proto/proto/carillon/admin/v1/admin.proto |
    sed 's/_\(.\)/\u\1/g; s/^/Carillon/')
alerts=$(sed -n 's/^ *- {\?alert: \(\w*\).*/\1/p' $chart/files/alerts.yaml)
# These kinds only inform.
WITHOUT_ALERT=' CarillonMixedReleases CarillonRebalancingOff '
WITHOUT_ALERT+='CarillonPlacementRuleUnmet CarillonReplicationFactorRising CarillonSearchReindexing '
for name in $kinds $alerts; do
    [ -s "docs/operate/runbooks/$name.md" ] && grep -q "($name.md)" docs/operate/runbooks/README.md || {
        echo "error: $name has no runbook in docs/operate/runbooks, or the README.md there does not list it" >&2
        exit 1
    }
done
for page in docs/operate/runbooks/Carillon*.md; do
    grep -qx "$(basename "$page" .md)" <<<"$kinds"$'\n'"$alerts" || {
        echo "error: $page has neither an alert nor a kind of problem" >&2
        exit 1
    }
done
# The alerts of all problems have one form, so tests of some kinds cover the others.
for kind in $kinds; do
    [[ $WITHOUT_ALERT = *" $kind "* ]] ||
        grep -Pzq "alert: $kind,?\s+expr: '?carillon:problems\{kind=\"${kind#Carillon}\"\}" $chart/files/alerts.yaml || {
        echo "error: alerts.yaml has no alert $kind for the problems of this kind" >&2
        exit 1
    }
done
for alert in $(grep -vxF "$kinds" <<<"$alerts"); do
    grep -A1 "alertname: $alert\$" $chart/tests/alerts_test.yaml | grep -q exp_alerts || {
        echo "error: no test in alerts_test.yaml expects the alert $alert to fire" >&2
        exit 1
    }
done
# shellcheck disable=SC2086
scripts/check/metrics.py ${METRICS:-}
echo "charts: ok"
