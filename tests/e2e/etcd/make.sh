#!/usr/bin/env bash
# Makes a test file from a real etcd: make.sh ETCD VERSION [FLAGS…]
#
# VERSION.tar.gz holds the data directory of a member that was killed, a snapshot, and the member's earlier responses:
# all keys, their hash, the leases, and the keys of the v2 API if FLAGS has --enable-v2.
set -euo pipefail
etcd=$1 version=$2; shift 2
out=$(cd "$(dirname "$0")" && pwd)/$version.tar.gz
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT; cd "$dir"
url=http://127.0.0.1:23790
"$etcd" --name=old --data-dir=data --listen-client-urls=$url --advertise-client-urls=$url --snapshot-count=20 \
  --listen-peer-urls=http://127.0.0.1:23800 --initial-advertise-peer-urls=http://127.0.0.1:23800 \
  --initial-cluster=old=http://127.0.0.1:23800 "$@" 2>log & pid=$!
ctl() { ETCDCTL_API=3 etcdctl --endpoints=$url "$@" 2>/dev/null; }
until ctl endpoint health >/dev/null; do sleep 0.1; done
v2() { [[ " ${flags[*]-} " != *" --enable-v2 "* ]] || curl -s "$url/v2/keys/$1" "${@:2}"; }
flags=("$@")
for n in $(seq 20); do ctl put "key/$((n % 4))" "value $n"; v2 "dir/$n" -XPUT -d value="$n"; done >/dev/null
ctl del key/2 >/dev/null
lease=$(ctl lease grant 1000000 | cut -d' ' -f2)
ctl put leased 1 --lease="$lease" >/dev/null
ctl compact 12 >/dev/null
head -c 20000 /dev/zero | tr '\0' x | ctl put large >/dev/null
v2 ends -XPUT -d value=1 -d ttl=100000000 >/dev/null
v2 queue -XPOST -d value=first >/dev/null
ctl snapshot save snapshot.db >/dev/null
ctl put last 1 >/dev/null
ctl get "" --prefix -w json >keys.json
ctl endpoint hashkv -w json >hash.json
ctl lease list -w json >leases.json
v2 "?recursive=true&sorted=true" -i | tr -d '\r' >v2.txt
kill -9 $pid; wait $pid 2>/dev/null || true
rm -f log data/member/wal/*.tmp
# etcd allocates 64 MB for a segment of the log. Zeros at its end mean nothing.
for log in data/member/wal/*.wal; do
  python3 -c 'import sys; log = open(sys.argv[1], "r+b"); log.truncate(len(log.read().rstrip(b"\0")) + 512)' "$log"
done
tar -czf "$out" .
