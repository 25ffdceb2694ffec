#!/usr/bin/env bash
# Creates a container image from existing binaries, without a daemon (scripts/release/pack-image.sh). The image
# has the program, its libraries, CA certificates, and a user other than root. It is reproducible: the
# same binaries give the same image. Load it with docker load, podman load or ctr images import.
#   scripts/release/build-image.sh node|operator [NAME:TAG [FILE.tar [VARIABLE=VALUE]...]]
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh
# By default the release binaries; tests use others.
programs_dir=${CARILLON_IMAGE_BIN_DIR:-$CARGO_TARGET_DIR/release}

# The user ID in the image; keep it equal to the Dockerfiles.
USER_ID=65532
version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)
what=${1:?usage: scripts/release/build-image.sh node|operator [NAME:TAG [FILE.tar [VARIABLE=VALUE]...]]}
packing=()
case $what in
    node)
        image=carillon-node
        programs=(carillon-node carillon)
        description="A storage node and gateway of a Carillon chat cluster"
        packing+=(--writable /var/lib/carillon --port 7400 --port 7500 --port 7600 --port 7700)
        ;;
    operator)
        image=carillon-operator
        programs=(carillon-operator)
        description="The Kubernetes operator of Carillon chat clusters"
        packing+=(--port 8080)
        ;;
    *)
        echo "error: unknown image $what; use node or operator" >&2
        exit 2
        ;;
esac
# The domain .test is reserved, so no registry can serve another image under the default name.
name=${2:-carillon.test/$image:$version}
out=${3:-$CARGO_TARGET_DIR/images/$image.tar}
for variable in "${@:4}"; do
    packing+=(--env "$variable")
done
ca_bundle=/etc/ssl/certs/ca-certificates.crt

fail() {
    echo "error: $1" >&2
    echo "  do:  $2" >&2
    exit 1
}
for program in "${programs[@]}"; do
    [ -x "$programs_dir/$program" ] ||
        fail "$programs_dir/$program does not exist" "build it: scripts/build/release.sh"
done
[ -r $ca_bundle ] || fail "$ca_bundle does not exist" "apt-get install ca-certificates"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/root
# Permissions are part of the image, so they must not depend on the umask of the caller.
umask 022
for program in "${programs[@]}"; do
    install -D --mode 755 "$programs_dir/$program" "$root/usr/local/bin/$program"
    # All shared libraries and the loader. Programs may share them.
    ldd "$programs_dir/$program" | grep -oE '/[^ ]+' | while read -r library; do
        install -D --mode 755 "$(readlink -f "$library")" "$root$library"
    done
done
install -D --mode 644 $ca_bundle "$root$ca_bundle"
install -D --mode 644 /dev/stdin "$root/etc/passwd" <<END
root:x:0:0:root:/:/nologin
carillon:x:$USER_ID:$USER_ID:carillon:/:/nologin
END
install -D --mode 644 /dev/stdin "$root/etc/group" <<END
root:x:0:
carillon:x:$USER_ID:
END
install -D --mode 644 /dev/stdin "$root/etc/nsswitch.conf" <<<'hosts: files dns'
install -d --mode 1777 "$root/tmp"

mkdir -p "$(dirname "$out")"
prefix=org.opencontainers.image
digest=$(scripts/release/pack-image.sh --name "$name" --root "$root" --out "$out" --user $USER_ID \
    --entrypoint "/usr/local/bin/${programs[0]}" \
    --label "$prefix.title=$image" --label "$prefix.description=$description" \
    --label "$prefix.version=$version" --label "$prefix.licenses=Apache-2.0" "${packing[@]}")
echo "$name $digest $out"
