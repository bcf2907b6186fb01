//! The flags that make nodes and clients use the files.

use std::path::Path;

use anyhow::Result;
use quorate_pki::Role;
use quorate_pki::names::PEER;

use super::directory::{Leaf, PkiDir};
use crate::common::Output;

/// For `--help`, with the paths of the defaults.
pub const HELP: &str = "\
Start the member m0 with these flags:
  --cert-file=pki/members/m0/server.pem --key-file=pki/members/m0/server-key.pem
  --client-cert-auth --trusted-ca-file=pki/ca.pem
  --peer-cert-file=pki/members/m0/peer.pem
  --peer-key-file=pki/members/m0/peer-key.pem
  --peer-client-cert-auth --peer-trusted-ca-file=pki/ca.pem
To keep clients off its peer port, etcd also needs --peer-cert-allowed-cn=quorate-peer

Clients use ca.pem and their own folder:
  etcdctl --cacert=pki/ca.pem --cert=pki/clients/root/client.pem \\
    --key=pki/clients/root/client-key.pem …";

/// Prints the flags of the first member and the first client among `named`.
pub fn print(pki: &PkiDir, named: &[Leaf], output: &mut Output) -> Result<()> {
    let leaves = pki.leaves()?;
    let find = |role: Role| named.iter().find(|leaf| leaf.role == role);
    let ca = quoted(&pki.bundle());
    let pair = |leaf: &Leaf| (quoted(&leaf.cert()), quoted(&leaf.key()));
    if let Some((server, peer)) = find(Role::Server).zip(find(Role::Peer)) {
        let (cert, key) = pair(server);
        let (peer_cert, peer_key) = pair(peer);
        let others = match leaves.iter().filter(|leaf| leaf.role == Role::Server).count() {
            1 => "",
            _ => ", and the others with their own files",
        };
        output.line(format_args!(
            "\nStart {} with these flags{others}:\n  \
             --cert-file={cert} --key-file={key} \\\n  \
             --client-cert-auth --trusted-ca-file={ca} \\\n  \
             --peer-cert-file={peer_cert} --peer-key-file={peer_key} \\\n  \
             --peer-client-cert-auth --peer-trusted-ca-file={ca}\n\
             To keep clients off its peer port, etcd also needs --peer-cert-allowed-cn={PEER}",
            server.owner
        ));
    } else if leaves.iter().all(|leaf| leaf.role != Role::Server) {
        output.line("\nThere is no member yet: add one with --member NAME=HOST[,HOST…]");
    }
    if let Some(client) = find(Role::Client) {
        let (cert, key) = pair(client);
        output.line(format_args!(
            "\nUse them with etcdctl:\n  etcdctl --cacert={ca} --cert={cert} --key={key} --endpoints=https://HOST:2379 …"
        ));
    }
    Ok(())
}

/// A path as a shell reads it.
pub fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = |letter: char| letter.is_alphanumeric() || "/._-+:@%".contains(letter);
    if text.chars().all(is_plain) {
        text
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
