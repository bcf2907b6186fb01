//! The network of five members on three sites: 0 and 1, 2 and 3, and 4 alone.
//!
//! Each member advertises a [delaying proxy](crate::delay_proxy). Rules of nftables let the member of the same site pass
//! by that proxy. They recognise the member that dials by the group of its process, because all members have one address.

use std::process::Command;

use anyhow::{Context, ensure};

pub const MEMBERS: usize = 5;
/// The member that the scenarios make the leader.
pub const LEADER: usize = 0;
const NEIGHBOURS: [(usize, usize); 4] = [(0, 1), (1, 0), (2, 3), (3, 2)];
const FIRST_GROUP: usize = 64_000;
const TABLE: &str = "ip quorate_compare";

/// The ports at which peers reach a member.
pub struct PeerPorts {
    pub proxy: u16,
    pub own: u16,
}

/// The id of the group in which `member` must run.
pub fn group(member: usize) -> usize {
    FIRST_GROUP + member
}

/// Replaces the rules of the previous cluster. They affect only new connections, so call this before the members start.
pub fn connect(members: &[PeerPorts]) -> anyhow::Result<()> {
    let routes = std::fs::read_to_string("/proc/net/route").context("read the routes")?;
    ensure!(
        routes.lines().count() <= 1,
        "--sites changes the firewall, so it needs a network namespace of its own: run benches/sites"
    );
    let shortcuts = NEIGHBOURS.map(|(from, to)| {
        let PeerPorts { proxy, own } = members[to];
        format!("meta skgid {} tcp dport {proxy} dnat to 127.0.0.1:{own}", group(from))
    });
    let shortcuts = shortcuts.join("\n");
    let leader_group = group(LEADER);
    let leader_port = members[LEADER].own;
    // Packets are lost on input, because the kernel would report a drop on output to the sender's TCP.
    nft(&format!(
        "add table {TABLE}
        delete table {TABLE}
        table {TABLE} {{
            chain leader {{ }}
            chain dialled {{
                type nat hook output priority -100
                meta skgid {leader_group} ct mark set 1
                {shortcuts}
            }}
            chain arrived {{
                type filter hook input priority 0
                ct mark 1 goto leader
                meta l4proto tcp ct reply proto-src {leader_port} goto leader
            }}
        }}"
    ))
}

/// Drops this share of the packets between [`LEADER`] and its peers from now on, in each direction.
pub fn lose_packets(percent: u8) -> anyhow::Result<()> {
    nft(&format!(
        "add rule {TABLE} leader numgen random mod 100 < {percent} drop"
    ))
}

fn nft(commands: &str) -> anyhow::Result<()> {
    let output = Command::new("nft").arg(commands).output().context("run nft")?;
    ensure!(
        output.status.success(),
        "nft: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}
