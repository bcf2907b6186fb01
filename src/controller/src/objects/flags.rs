//! The command line of the members. It is the same for every member, for its whole life: a first start, a restart, a
//! new volume, a member that is added.

use quorate_pki::names::PEER;

use super::Cluster;
use crate::crd::{ClientMode, CompactionMode};

/// How long a member that is deleted goes on serving while the others would lose their quorum without it.
pub const STOP_WAIT_SECS: i64 = 100;

/// The members' own default.
const DEFAULT_QUOTA_MEBIBYTES: u64 = 2048;

/// The flags that users can't set, because the controller does. Without the dashes.
pub const OWN_FLAGS: &[&str] = &[
    "name",
    "data-dir",
    "listen-client-urls",
    "advertise-client-urls",
    "listen-peer-urls",
    "initial-advertise-peer-urls",
    "listen-metrics-urls",
    "metrics-client-cert-auth",
    "initial-cluster-state",
    "initial-cluster",
    "initial-cluster-token",
    "require-tls",
    "cert-file",
    "key-file",
    "trusted-ca-file",
    "client-cert-auth",
    "peer-cert-file",
    "peer-key-file",
    "peer-trusted-ca-file",
    "peer-client-cert-auth",
    "peer-cert-allowed-cn",
    "stop-wait",
    "quota-backend-bytes",
    "auto-compaction-mode",
    "auto-compaction-retention",
    "expect-cluster-id",
    "config-file",
    "require-auth",
    "root-password-file",
    "restored-cluster-id",
    "superseded-lineages",
];

/// Users may override these. Service meshes and source NAT change the address that a peer connects from, and the peer
/// port accepts only one common name anyway.
const DEFAULT_FLAGS: [&str; 2] = ["--auto-disarm-nospace", "--peer-skip-client-san-verification"];

fn name_of(flag: &str) -> &str {
    flag.split_once('=').map_or(flag, |(name, _)| name)
}

/// `fits_quota`: whether a small volume lowers the default quota.
pub fn arguments(cluster: &Cluster<'_>, fits_quota: bool) -> Vec<String> {
    let Cluster { name, namespace, .. } = cluster;
    let domain = cluster.host_domain();
    let clients = &cluster.spec.clients;
    let scheme = cluster.spec.clients.mode.scheme();
    let mut arguments = vec![
        "--name=$(POD_NAME)".to_owned(),
        "--data-dir=/var/lib/quorate".to_owned(),
        format!("--listen-client-urls={scheme}://0.0.0.0:2379"),
        format!("--advertise-client-urls={scheme}://$(POD_NAME).{domain}:2379"),
        "--listen-peer-urls=https://0.0.0.0:2380".to_owned(),
        format!("--initial-advertise-peer-urls=https://$(POD_NAME).{domain}:2380"),
        "--listen-metrics-urls=https://0.0.0.0:2381".to_owned(),
        "--metrics-client-cert-auth=false".to_owned(),
        "--initial-cluster-state=auto".to_owned(),
        format!("--initial-cluster-token={namespace}/{name}"),
        "--require-tls".to_owned(),
        "--cert-file=/etc/quorate/server/tls.crt".to_owned(),
        "--key-file=/etc/quorate/server/tls.key".to_owned(),
        "--trusted-ca-file=/etc/quorate/server/ca.crt".to_owned(),
        "--client-cert-auth".to_owned(),
        "--peer-cert-file=/etc/quorate/peer/tls.crt".to_owned(),
        "--peer-key-file=/etc/quorate/peer/tls.key".to_owned(),
        "--peer-trusted-ca-file=/etc/quorate/peer/ca.crt".to_owned(),
        "--peer-client-cert-auth".to_owned(),
        format!("--peer-cert-allowed-cn={PEER}"),
        format!("--stop-wait={STOP_WAIT_SECS}s"),
    ];
    let left_out: &[&str] = match clients.mode {
        ClientMode::MutualTls => &[],
        ClientMode::Password => &["--trusted-ca-file", "--client-cert-auth"],
        ClientMode::Plaintext => &["--trusted-ca-file", "--client-cert-auth", "--require-tls"],
    };
    arguments.retain(|flag| !left_out.contains(&name_of(flag)));
    if clients.require_auth || clients.root_password.is_some() {
        arguments.push("--require-auth".to_owned());
    }
    if clients.root_password.is_some() {
        arguments.push("--root-password-file=/etc/quorate/root/password".to_owned());
    }
    let server = &cluster.spec.server;
    let is_open = |default: &&&str| !server.extra_flags.iter().any(|flag| name_of(flag) == **default);
    arguments.extend(DEFAULT_FLAGS.iter().filter(is_open).map(|flag| (*flag).to_owned()));
    let has_variable = cluster
        .spec
        .pod
        .env
        .iter()
        .any(|variable| variable.name == "ETCD_QUOTA_BACKEND_BYTES");
    // A member that takes a peer's copy needs room for a second store.
    let half = mebibytes(&cluster.spec.storage.size).map(|size| size / 2);
    let fitting = half.filter(|half| fits_quota && *half < DEFAULT_QUOTA_MEBIBYTES && !has_variable);
    if let Some(quota) = server.quota.as_deref().and_then(mebibytes).or(fitting) {
        arguments.push(format!("--quota-backend-bytes={}", quota << 20));
    }
    if let Some(compaction) = &server.compaction {
        let mode = match compaction.mode {
            CompactionMode::Periodic => "periodic",
            CompactionMode::Revision => "revision",
        };
        arguments.push(format!("--auto-compaction-mode={mode}"));
        arguments.push(format!("--auto-compaction-retention={}", compaction.retention));
    }
    arguments.extend(server.extra_flags.iter().map(|flag| escaped(flag)));
    arguments
}

/// Kubernetes replaces `$(NAME)` in arguments, and turns `$$` into `$`.
pub(super) fn escaped(flag: &str) -> String {
    flag.replace('$', "$$")
}

/// The sizes that the schema allows: a whole number of Mi, Gi or Ti.
pub fn mebibytes(size: &str) -> Option<u64> {
    quorate_types::size::parse_size(size).ok().map(|bytes| bytes >> 20)
}
