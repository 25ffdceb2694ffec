#!/usr/bin/env bash
# Fails if carillon-codec, carillon-core or carillon-control depends on a crate that is not listed here. So
# they stay free of I/O, clocks and randomness, and neither the core nor the control depends on the other.
set -euo pipefail
libraries="anyhow bytes either itertools proc-macro2 prost prost-derive quote syn thiserror thiserror-impl unicode-ident xxhash-rust"
# icu_normalizer with its dependencies. Its tables are compiled in, and a test has their checksum.
normalizer=(displaydoc icu-{collections,locale-core,normalizer,normalizer-data,provider} litemap potential-utf smallvec
    stable-deref-trait synstructure tinystr utf-types utf{8,16}-iter write16 writeable {yoke,zerofrom,zerovec}{,-derive} zerotrie)

check() {
    local package=$1 allowed="$* $libraries" found crate
    found=$(cargo tree --package "$package" --edges normal --prefix none --format '{lib}' --locked | tr '_' '-' | awk '{print $1}' | sort -u)
    for crate in $found; do
        case " $allowed " in
            *" $crate "*) ;;
            *)
                echo "error: $package depends on $crate, which $0 does not allow" >&2
                exit 1
                ;;
        esac
    done
    echo "$package is pure"
}

check carillon-codec carillon-codec-derive
check carillon-core carillon-types carillon-codec carillon-codec-derive "${normalizer[@]}"
check carillon-control carillon-types carillon-codec carillon-codec-derive
