//! Checks that the members will reach each other under our TLS rules.
//!
//! etcd needs a connection in only one direction, and keeps it open after its certificate has expired. So a healthy
//! cluster proves little. Our dialer checks the certificate of each member, by the rules that our listener has too. That
//! leaves the listener's check of the sender's address, which this module applies to etcd's open connections.

use std::collections::BTreeMap;
use std::net::IpAddr;

use quorate_cluster::bootstrap::conversion::{agrees_with_flags, is_left_out, update_advice};
use quorate_cluster::peer::dial::Dialer;
use quorate_config::Config;
use quorate_datadir::survey::{ListedMember, Survey};
use quorate_os::other_process::TcpConnection;
use quorate_runtime::tls::{ServerTls, explain};
use quorate_types::{ClusterId, MemberId, Url};

use super::etcd_peer::{EtcdPeer, Found};
use super::report::Report;
use super::subject::Subject;

/// A member of etcd keeps at least so many connections to each other one. A probe or a scanner has fewer.
const STREAMS_PER_PEER: usize = 2;

/// Returns the members that respond, this one among them.
pub async fn check(
    subject: &Subject,
    survey: &Survey,
    dialer: &Dialer,
    listener: Option<&ServerTls>,
    report: &mut Report,
) -> Vec<EtcdPeer> {
    let config = &subject.config;
    let mut reached = Vec::new();
    let mut obstacles = Vec::new();
    let mut absent_voters = 0;
    for member in &survey.members {
        let name = name_of(member);
        let is_own = member.id == survey.member;
        let why = match find(dialer, member, ClusterId(survey.cluster)).await {
            Ok(peer) if !is_own && is_left_out(&config.convert_without, member) => {
                obstacles.push(format!(
                    "{name} runs etcd: stop it, or remove it from --convert-without"
                ));
                reached.push(peer);
                continue;
            }
            Ok(peer) => {
                reached.push(peer);
                continue;
            }
            Err(Absence::RunsQuorate) => {
                obstacles.push(format!(
                    "{name} runs Quorate already, so it can't be compared: start etcd there again"
                ));
                continue;
            }
            Err(Absence::Unreachable(why)) => why,
        };
        if is_own && agrees_with_flags(config, member) {
            // A NAT may keep a member from reaching itself.
            report.note(format_args!(
                "this member does not reach itself at {why}. The rehearsals of the others show whether they do"
            ));
        } else if is_own {
            obstacles.push(format!(
                "the member list has a peer URL for this member that does not lead to it, {why}: {}",
                update_advice(member)
            ));
        } else if member.name.is_empty() || is_left_out(&config.convert_without, member) {
            absent_voters += usize::from(!member.is_learner);
            report.note(format_args!("the switch will not wait for member {name}"));
        } else {
            obstacles.push(format!(
                "this member can't reach {name} at {why}. If that URL is outdated, {}. If a certificate is refused, \
                 replace it. If {name} is gone for good, remove it from the cluster",
                update_advice(member)
            ));
        }
    }
    let voters = survey.members.iter().filter(|member| !member.is_learner).count();
    if 2 * absent_voters >= voters && !config.force_new_cluster {
        obstacles.push("the members that take part are no majority: start the others, or remove them".to_owned());
    }
    if let Some(listener) = listener.filter(|listener| listener.options().requires_client_certificates()) {
        obstacles.extend(refused_senders(subject, dialer, listener, &reached, report).await);
    }
    let names = Vec::from_iter(reached.iter().map(|peer| peer.name.as_str()));
    report.check(obstacles, format_args!("peers: reached {}", names.join(", ")));
    reached
}

fn name_of(member: &ListedMember) -> String {
    match member.name.as_str() {
        "" => MemberId(member.id).to_string(),
        name => name.to_owned(),
    }
}

enum Absence {
    RunsQuorate,
    /// Each URL with its error.
    Unreachable(String),
}

/// One of a member's URLs is enough.
async fn find(dialer: &Dialer, member: &ListedMember, cluster: ClusterId) -> Result<EtcdPeer, Absence> {
    let mut errors = Vec::new();
    for text in &member.peer_urls {
        let found = match Url::parse(text) {
            Ok(url) => EtcdPeer::find(dialer, &name_of(member), &url, cluster).await,
            Err(error) => Err(anyhow::anyhow!(error)),
        };
        let error = match found {
            Ok(Found::Etcd(peer)) => return Ok(peer),
            Ok(Found::Quorate) => return Err(Absence::RunsQuorate),
            Ok(Found::OtherCluster(id)) => format!("a member of cluster {id} responds there"),
            Err(error) => format!("{error:#}"),
        };
        errors.push(format!("{text} ({error})"));
    }
    Err(Absence::Unreachable(errors.join(", ")))
}

/// Why our listener would refuse members that etcd's has accepted.
async fn refused_senders(
    subject: &Subject,
    dialer: &Dialer,
    listener: &ServerTls,
    reached: &[EtcdPeer],
    report: &mut Report,
) -> Vec<String> {
    let config = &subject.config;
    let mut obstacles = Vec::new();
    let mut certificates = Vec::new();
    for peer in reached.iter().filter(|peer| peer.url.is_tls()) {
        certificates.extend(dialer.certificate_at(&peer.url).await);
    }
    // No other member can check this one, because etcd never serves it.
    let separate = config.peer_tls.client_cert_file.as_deref();
    if let Some(path) = separate {
        match listener.verify_client_file(path) {
            Ok(certificate) => certificates.push(certificate),
            Err(error) => obstacles.push(format!(
                "a member would refuse the certificate {}: {}. Replace it",
                path.display(),
                explain(&error)
            )),
        }
    }
    let Some(connections) = &subject.connections else {
        report.note("the addresses from which the others connect were not checked, because only Linux shows them");
        return obstacles;
    };
    for sender in senders(config, connections) {
        let mut results = Vec::new();
        for certificate in &certificates {
            results.push(listener.check_address(certificate, sender).await);
        }
        let refusals: Option<Vec<_>> = results.into_iter().map(Result::err).collect();
        let Some(refusal) = refusals.as_deref().and_then(<[_]>::first) else {
            continue;
        };
        let remedy = "add that address to its certificate, give the address a name that the certificate has, or set \
                      --experimental-peer-skip-client-san-verification (in etcd 3.7 without the prefix)";
        if separate.is_some() {
            report.note(format_args!(
                "the member at {sender} may send a certificate that this command can't see. If it is not valid from \
                 there, {remedy}"
            ));
        } else {
            obstacles.push(format!(
                "this member would refuse the one at {sender} ({refusal}): {remedy}"
            ));
        }
    }
    obstacles
}

/// The addresses of the members that are connected to a peer port with TLS.
fn senders(config: &Config, connections: &[TcpConnection]) -> Vec<IpAddr> {
    let is_to_listener = |connection: &&TcpConnection| {
        let local = connection.local;
        config.listen_peer_urls.iter().any(|url| {
            let has_address = url.ip().is_none_or(|ip| ip.is_unspecified() || ip == local.ip());
            url.is_tls() && url.port == local.port() && has_address
        })
    };
    let mut counts = BTreeMap::<IpAddr, usize>::new();
    for connection in connections.iter().filter(is_to_listener) {
        *counts.entry(connection.remote.ip()).or_default() += 1;
    }
    counts.retain(|_, count| *count >= STREAMS_PER_PEER);
    counts.into_keys().collect()
}
