# shellcheck shell=bash disable=SC2154
# For `hosts --long`: a real Patroni and a real kube-apiserver on the workstation, with the settings of docs/start/patroni.md.

# Prints the block of this language from the page, with the paths of the workstation.
settings_block() { # LANGUAGE
  sed -n "/^\`\`\`$1\$/,/^\`\`\`\$/ { /^\`\`\`/!p }" "$root/docs/start/patroni.md" |
    sed "s|/etc/|$work/etc/|; s|PASSWORD|'$(cat patroni.password)'|"
}

copy_client_certificates() {
  install -D -o nobody -m 600 -t etc/patroni pki/ca.pem pki/clients/patroni/*.pem
  install -D -m 600 -t etc/kubernetes/quorate pki/ca.pem pki/clients/kube-apiserver/*.pem
}

patroni_api() { curl -fsS --max-time 10 "http://127.0.0.1:8008$1" "${@:2}"; }

start_patroni() {
  local postgresql=(/usr/lib/postgresql/*/bin)
  rm -rf patroni
  install -d -o nobody patroni
  # PostgreSQL refuses to run as root, and another user may be unable to read root's files.
  cp -r "$root/target/tools/patroni/patroni" patroni/
  chmod 755 "$work"
  settings_block yaml >patroni/patroni.yml
  cat >>patroni/patroni.yml <<END
scope: db
name: first
restapi: { listen: "127.0.0.1:8008", connect_address: "127.0.0.1:8008" }
bootstrap: { dcs: { loop_wait: 1 }, initdb: [no-sync] }
postgresql:
  listen: 127.0.0.1:5432
  connect_address: 127.0.0.1:5432
  bin_dir: ${postgresql[0]}
  data_dir: $work/patroni/data
  pgpass: $work/patroni/pgpass
  parameters: { unix_socket_directories: "" }
  authentication: { superuser: { username: postgres }, replication: { username: replica } }
END
  # Debian's own Python has the packages that Patroni needs.
  env -i --chdir=patroni PATH=/usr/bin:/bin setpriv --reuid=nobody --regid=nogroup --clear-groups \
    /usr/bin/python3 -m patroni patroni.yml >patroni.log 2>&1 &
  patroni=$!
  eventually patroni_api /primary
}

config_maps() { # PATH [FLAG OF CURL…]
  curl -fsSk --max-time 10 -H 'Authorization: Bearer test' -H 'Content-Type: application/json' \
    "https://127.0.0.1:6443/api/v1/namespaces/default/configmaps$1" "${@:2}"
}

start_apiserver() {
  local flags
  mapfile -t flags < <(settings_block text)
  openssl genpkey -quiet -algorithm RSA -out service-accounts.pem
  echo test,admin,admin,system:masters >tokens
  "${QUORATE_APISERVER:-$root/target/tools/conda/bin/kube-apiserver}" "${flags[@]}" --bind-address=127.0.0.1 \
    --advertise-address=10.0.0.254 --cert-dir=apiserver --service-cluster-ip-range=10.96.0.0/16 --token-auth-file=tokens \
    --service-account-{key-file,signing-key-file}=service-accounts.pem --service-account-issuer=https://kubernetes.default.svc \
    >apiserver.log 2>&1 &
  apiserver=$!
}

connect_clients() { # quorate|etcd
  page=start/patroni.md follow "## Patroni"
  page=start/patroni.md follow "## kube-apiserver"
  if [ "$1" = etcd ]; then
    page=start/patroni.md follow "## A certificate that etcd accepts"
    mv patroni-client.pem pki/clients/patroni/client.pem
  fi
  copy_client_certificates
  start_apiserver
  start_patroni
  check_clients
}

# Each client writes, and sees that write through its watch. Patroni has never given up its primary.
check_clients() {
  local name=check-$RANDOM
  eventually config_maps "" --data "{\"metadata\": {\"generateName\": \"$name-\"}}"
  eventually prints "$name" config_maps "?resourceVersion=0"
  eventually patroni_api /config --request PATCH --data "{\"note\": \"$name\"}"
  eventually prints "$name" patroni_api /config
  eventually patroni_api /primary
  ! grep -i demot patroni.log || fail "line ${BASH_LINENO[0]}: Patroni has demoted its primary"
}

disconnect_clients() {
  kill -KILL "$apiserver"
  # A killed Patroni would leave PostgreSQL running.
  kill "$patroni"
  wait "$patroni" || true
}

# The steps of docs/operate/tls.md.
replace_the_ca() {
  local step
  for step in begin reissue finish; do
    quoratectl pki rotate-ca "$step" >/dev/null
    follow "### 4. Copy the certificates"
    follow "### 2. Copy the backup's certificate"
    copy_client_certificates
    # The command promises that the members have reloaded their files by then.
    sleep 11
    if [ "$step" = begin ]; then
      kill -KILL "$apiserver"
      start_apiserver
    fi
    check_clients
  done
  follow "## Restart the members"
  check_clients
}
