#!/usr/bin/env bash
# Creates a container image from existing binaries, without a daemon (scripts/release/pack-image.sh). The image
# has the programs, a user other than root, and the libraries and CA certificates of this machine. The same
# files give the same image. Load it with docker load, podman load or ctr images import.
#   scripts/release/build-image.sh node|operator [NAME:TAG [FILE.tar [VARIABLE=VALUE]...]]
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh
# The unpacked archive of a release also has the licences of the dependencies. Tests use development binaries.
programs_dir=$(realpath -m "${CARILLON_IMAGE_BIN_DIR:-$CARGO_TARGET_DIR/release}")

USER_ID=65532
version=$(scripts/release/version.py)
what=${1:?usage: scripts/release/build-image.sh node|operator [NAME:TAG [FILE.tar [VARIABLE=VALUE]...]]}
packing=()
case $what in
    node)
        image=carillon-node
        # The first program is the entry point. The operator names carillon-node as the command of its Pods.
        programs=(carillon carillon-node)
        description="A storage node and gateway of a Carillon chat cluster"
        packing+=(--writable /var/lib/carillon --port 7400 --port 7500 --port 7600 --port 7700)
        # For `carillon dev`, which keeps its data in $XDG_DATA_HOME/carillon/dev.
        packing+=(--env XDG_DATA_HOME=/var/lib --env CARILLON_DEV_LISTEN=container)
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
# Files of the system. dpkg may know a file of /usr/lib under /lib.
borrowed=(/usr/share/ca-certificates/mozilla)
# This machine may prefer the libraries of another compiler, which the image's loader would not find.
system_libraries=/lib/$(uname -m)-linux-gnu
# That compiler may also have put its libstdc++ beside the system's. Only the package's has a known licence and version.
mkdir "$work/packaged"
if file=$(dpkg-query --listfiles libstdc++6 2>/dev/null | grep -E '/libstdc\+\+\.so\.6\.[0-9.]+$'); then
    ln -s "$file" "$work/packaged/libstdc++.so.6"
fi
for program in "${programs[@]}"; do
    install -D --mode 755 "$programs_dir/$program" "$root/usr/local/bin/$program"
    # All shared libraries and the loader. A library beside the programs stays beside them.
    libraries=$(LD_LIBRARY_PATH=$work/packaged:$system_libraries ldd "$programs_dir/$program" 2>&1)
    ! grep 'not found' <<<"$libraries" >&2 ||
        fail "$program needs libraries that $system_libraries lacks" "build it with the system's compiler"
    for library in $(grep -oE '/[^ ]+' <<<"$libraries"); do
        file=$(readlink -f "$library")
        library=${library/#"$work/packaged"/$system_libraries}
        install -D --mode 755 "$file" "$root${library/#"$programs_dir"//usr/local/bin}"
        borrowed+=("$file" "${file#/usr}")
    done
done
# This machine's own bundle may also have private CAs, which an image must not trust.
cat /usr/share/ca-certificates/mozilla/*.crt | install -D --mode 644 /dev/stdin "$root$ca_bundle"

install -D --mode 644 LICENSE "$root/usr/share/doc/carillon/LICENSE"
licences=$programs_dir/THIRD-PARTY-LICENSES.txt
[ ! -e "$licences" ] || install --mode 644 "$licences" "$root/usr/share/doc/carillon/"
# The licences of the system's files, and the versions of their packages, where scanners look for them.
if command -v dpkg-query >/dev/null; then
    cp -rL --parents --no-preserve=mode /etc/os-release /usr/share/common-licenses "$root"
    for package in $(dpkg-query --search "${borrowed[@]}" 2>/dev/null | sed -n 's|^\([^ ]*\): /.*|\1|p' | sort -u); do
        dpkg-query --status "$package" | install -D --mode 644 /dev/stdin "$root/var/lib/dpkg/status.d/${package%:*}"
        copyright=/usr/share/doc/${package%:*}/copyright
        # Some small systems leave out /usr/share/doc. Only the image of a release needs the file.
        [[ ! -e $copyright && ! -e $licences ]] || install -D --mode 644 "$copyright" "$root$copyright"
    done
fi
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
