#!/usr/bin/env bash
# Regenerates files from the chart and the CRDs: the chart's copy of the CRDs, and the golden files
# (tests/golden, rendered with the values in charts/carillon/tests/cases). With --check it changes nothing,
# and fails if a file is out of date.
set -euo pipefail
cd "$(dirname "$0")/../.."
helm=${CARILLON_CACHE:-$HOME/.cache/carillon}/bin/helm
chart=charts/carillon
namespace=carillon-system
check=
case ${1:-} in
    '') ;;
    --check) check=1 ;;
    *)
        echo "usage: scripts/build/render-charts.sh [--check]" >&2
        exit 2
        ;;
esac
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
stale=0

# current NEW FILE: updates the file, or with --check compares it.
current() {
    if [ -z "$check" ]; then
        mkdir -p "$(dirname "$2")"
        cp "$1" "$2"
    elif ! diff -u "$2" "$1" >"$work/diff" 2>&1; then
        head -n 40 "$work/diff" >&2
        echo "error: $2 is out of date" >&2
        stale=1
    fi
}

# Helm packs neither symbolic links nor files outside of the chart.
for crd in crds/*.yaml; do
    if [ ! -e "$crd" ]; then
        echo "skipped: there are no crds/*.yaml for the chart"
        continue
    fi
    current "$crd" "$chart/files/$crd"
done

# Renders without a connection to an API server, and as version 0.0.0, so that a release changes no file.
cp -r $chart "$work/chart"
sed -i -E 's/^(version|appVersion): .*/\1: 0.0.0/' "$work/chart/Chart.yaml"
render() {
    "$helm" template carillon "$work/chart" --namespace $namespace --kube-version 1.34.0 "$@"
}
for values in $chart/tests/cases/*.yaml; do
    render --values "$values" >"$work/rendered.yaml"
    current "$work/rendered.yaml" "$chart/tests/golden/$(basename "$values")"
done
if [ $stale = 1 ]; then
    echo "  do:  run scripts/build/render-charts.sh, and review the changes" >&2
    exit 1
fi
