# shellcheck shell=bash disable=SC2034
# Settings and functions for the scripts that create a release.

set -euo pipefail
shopt -s inherit_errexit
umask 022
export LC_ALL=C.UTF-8

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
packaging=$root/deploy/packaging
version=$(sed -n '/^\[workspace\.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' "$root/Cargo.toml")
programs=(quorate quoratectl quorate-controller)

# The version for etcd's installers. kubeadm compares tags as semantic versions, so it begins with the etcd release that
# we serve. It reads `_rc.1` as build metadata, whereas `-rc.1` would make the final release a downgrade.
etcd_version=$(sed -n 's/^pub const ETCD_VERSION: &str = "\(.*\)";/\1/p' "$root/src/types/src/version.rs")
etcd_tag=$etcd_version-quorate.${version/-/_}

# STAGE=NAME:TAG, with the stages of the Dockerfile.
images=("node=quorate:$version" "etcd=quorate:$version-etcd" "etcd=etcd:$etcd_tag" "controller=quorate-controller:$version")

# image_archive NAME:TAG ARCHITECTURE: prints the name of an image's file in a release.
image_archive() { echo "${1/:/-}-linux-$2.oci.tar"; }

fail() {
  echo "${0##*/}: $*" >&2
  exit 1
}

require() {
  local tool
  for tool in "$@"; do command -v "$tool" >/dev/null || fail "$tool is missing, see docs/internals/releasing.md"; done
}

# Prints the comment at the head of the running script.
usage() { sed -n '2,/^[^#]/s/^# \?//p' "$0"; }

misuse() {
  usage >&2
  exit 2
}

# architecture TARGET: prints the name that Debian and OCI have for the processor of a Rust target.
architecture() {
  case $1 in
    x86_64-unknown-linux-gnu) echo amd64 ;;
    aarch64-unknown-linux-gnu) echo arm64 ;;
    *) fail "unsupported target '$1': use x86_64-unknown-linux-gnu or aarch64-unknown-linux-gnu" ;;
  esac
}

host_target=$(uname -m)-unknown-linux-gnu

# target_tool TARGET TOOL: prints the name of gcc or strip for a target.
target_tool() {
  if [ "$1" = "$host_target" ]; then echo "$2"; else echo "${1/-unknown/}-$2"; fi
}

# strip_programs TARGET FROM TO
strip_programs() {
  local program
  mkdir -p "$3"
  for program in "${programs[@]}"; do
    "$(target_tool "$1" strip)" --remove-section=.comment -o "$3/$program" "$2/$program"
    chmod 755 "$3/$program"
  done
}

is_dynamic() { [[ $(readelf --program-headers "$1") == *INTERP* ]]; }

# Prints the CAs for the images. The host's bundle will not do, because it also has the private CAs that the host trusts.
public_certificates() {
  local files=(/usr/share/ca-certificates/mozilla/*.crt)
  [ -z "${QUORATE_CA_BUNDLE:-}" ] || files=("$QUORATE_CA_BUNDLE")
  grep -h '' "${files[@]}" || fail "the images need CAs: install Debian's ca-certificates, or set QUORATE_CA_BUNDLE"
}

# Like tar, but the same files always give the same bytes.
stable_tar() {
  tar --format=gnu --sort=name --mtime="@${SOURCE_DATE_EPOCH:-0}" --numeric-owner --owner=0 --group=0 "$@"
}
