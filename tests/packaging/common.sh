# shellcheck shell=bash disable=SC2034
# Settings and assertions for the scripts beside this file.
. "$(dirname "${BASH_SOURCE[0]}")/../../deploy/packaging/common.sh"
set -E
trap 'echo "$0:$LINENO: FAILED: $BASH_COMMAND" >&2' ERR
PATH=$PATH:/usr/sbin:/sbin
arch=$(architecture "$host_target")

equal() { [ "$1" = "$2" ] || fail "line ${BASH_LINENO[0]}: got '$1', expected '$2'"; }

# prints TEXT COMMAND…
prints() {
  local output
  output=$("${@:2}" 2>&1) || fail "${*:2} failed: $output"
  [[ $output == *"$1"* ]] || fail "${*:2} did not print '$1': $output"
}

# refuses TEXT COMMAND…
refuses() {
  local output
  if output=$("${@:2}" 2>&1); then fail "${*:2} succeeded: $output"; fi
  [[ $output == *"$1"* ]] || fail "${*:2} did not print '$1': $output"
}

# eventually COMMAND…
eventually() {
  local deadline=$((SECONDS + 120)) output
  until output=$("$@" 2>&1); do
    ((SECONDS < deadline)) || fail "timeout of $*: $output"
    sleep 0.2
  done
}
