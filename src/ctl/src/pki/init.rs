//! `quoratectl pki init`: creates a CA and certificates, or adds those that are missing.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::Path;

use anyhow::{Result, bail};
use quorate_pki::authority::new_key;
use quorate_pki::lifetime::Lifetime;
use quorate_pki::names::{Host, Member, Name, Service, is_kubernetes_name};
use quorate_pki::{Authority, Certificate, Role, bundle};

use super::directory::{Leaf, PkiDir, StagedFile};
use super::{flags, issue, load};
use crate::common::{Output, UsageError};

/// The user of etcd that may do everything.
const FIRST_CLIENT: &str = "root";

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// A member, and all names and addresses that others use for it. Repeat this for each member
    #[arg(long = "member", value_name = "NAME=HOST[,HOST…]")]
    members: Vec<Member>,

    /// One certificate for all pods of a StatefulSet: the names of its headless service
    #[arg(long, value_name = "SERVICE.NAMESPACE")]
    kubernetes: Option<Service>,

    /// The service that clients use in Kubernetes [default: SERVICE-client]
    #[arg(long, value_name = "SERVICE", requires = "kubernetes", value_parser = service)]
    client_service: Option<String>,

    /// The DNS domain of the Kubernetes cluster
    #[arg(long, value_name = "DOMAIN", default_value = "cluster.local")]
    cluster_domain: Host,

    /// A client, named like its user. Repeat this for each client [default: root, if there is no client yet]
    #[arg(long = "client", value_name = "NAME")]
    clients: Vec<Name>,

    /// How long certificates are valid
    #[arg(long, value_name = "TIME", default_value = "1y")]
    lifetime: Lifetime,

    /// How long a new CA is valid
    #[arg(long, value_name = "TIME", default_value = "10y")]
    ca_lifetime: Lifetime,

    /// Issue certificates anew whose names differ from those given here. Their keys stay
    #[arg(long)]
    change_names: bool,
}

pub(super) fn service(text: &str) -> Result<String, String> {
    if is_kubernetes_name(text) {
        Ok(text.to_owned())
    } else {
        Err("expected the name of a service: lowercase letters, digits and '-'".to_owned())
    }
}

/// A certificate that must exist, with its names.
type RequiredLeaf = (Leaf, Vec<Host>);

impl Arguments {
    pub fn run(self, dir: &Path, output: &mut Output) -> Result<()> {
        self.check_names()?;
        let pki = PkiDir::create(dir)?;
        // Check everything before the first file is written.
        let mut missing = Vec::new();
        let required = self.required(&pki)?;
        let named = Vec::from_iter(required.iter().map(|(leaf, _)| leaf.clone()));
        for (leaf, hosts) in required {
            if self.is_missing(&leaf, &hosts)? {
                missing.push((leaf, hosts));
            }
        }
        if missing.is_empty() && pki.bundle().exists() {
            output.line(format_args!(
                "all of these certificates exist already in {}",
                dir.display()
            ));
        } else {
            let authority = self.authority(&pki, output)?;
            for (leaf, hosts) in missing {
                let created = issue::issue(&authority, &leaf, &hosts, self.lifetime.0)?;
                output.line(format_args!(
                    "issued {}, valid until {}",
                    leaf.cert().display(),
                    created.not_after.date()
                ));
                super::warn_if_truncated(&created, &authority.certificate, output);
            }
        }
        flags::print(&pki, &if named.is_empty() { pki.leaves()? } else { named }, output)
    }

    fn check_names(&self) -> Result<()> {
        let pods = self.kubernetes.iter().map(|service| &service.name);
        let members: Vec<_> = self.members.iter().map(|member| &member.name).chain(pods).collect();
        for (names, flag) in [(members, "--member"), (self.clients.iter().collect(), "--client")] {
            let mut seen = BTreeSet::new();
            if let Some(twice) = names.into_iter().find(|name| !seen.insert(*name)) {
                bail!(UsageError(format!(
                    "{flag} names {twice} twice: give each name once, with all its hosts"
                )));
            }
        }
        Ok(())
    }

    fn required(&self, pki: &PkiDir) -> Result<Vec<RequiredLeaf>> {
        let mut required = Vec::new();
        for Member { name, hosts } in &self.members {
            required.extend(pair(pki, name, hosts, &[]));
        }
        if let Some(pods) = &self.kubernetes {
            let domain = self.cluster_domain.to_string();
            let own = format!("{}-client", pods.name);
            let client_service = self.client_service.as_deref().unwrap_or(&own);
            let for_clients = pods.sibling_hosts(client_service, &domain);
            required.extend(pair(pki, &pods.name, &pods.pod_hosts(&domain), &for_clients));
        }
        let has_client = pki.leaves()?.iter().any(|leaf| leaf.role == Role::Client);
        let first = if self.clients.is_empty() && !has_client {
            FIRST_CLIENT.parse().ok()
        } else {
            None
        };
        let clients = self.clients.iter().chain(&first);
        required.extend(clients.map(|name| (pki.client(name), Vec::new())));
        Ok(required)
    }

    fn is_missing(&self, leaf: &Leaf, hosts: &[Host]) -> Result<bool> {
        let Some(found) = leaf.read()? else { return Ok(true) };
        let set = |hosts: &[Host]| hosts.iter().cloned().collect::<BTreeSet<_>>();
        if set(&found.hosts) == set(hosts) {
            return Ok(false);
        }
        if !self.change_names {
            bail!(
                "{} exists and is valid for {}, but not for exactly {}: name the same hosts, or add --change-names to \
                 issue it anew with the same key",
                leaf.cert().display(),
                listed(&found.hosts),
                listed(hosts)
            );
        }
        Ok(true)
    }

    /// The CA of the directory, or a new one if there is none.
    fn authority(&self, pki: &PkiDir, output: &mut Output) -> Result<Authority> {
        let path = pki.bundle();
        let key_path = pki.ca_key();
        if path.exists() {
            return issue::authority(pki, &load::certificates(&path)?);
        }
        if let Some(leaf) = pki.leaves()?.first() {
            bail!(
                "{} is missing, but {} exists, which it issued: copy it back from a member or a backup",
                path.display(),
                leaf.cert().display()
            );
        }
        // An interrupted first run has left a key without a certificate.
        let key = if key_path.exists() {
            load::key(&key_path)?
        } else {
            let key = new_key()?;
            StagedFile::key(&key_path, &key.serialize_pem())?.commit()?;
            key
        };
        let authority = Authority::create(key, self.ca_lifetime.0)?;
        let Certificate { subject, not_after, .. } = &authority.certificate;
        StagedFile::cert(&path, &bundle::pem([&authority.certificate]))?.commit()?;
        output.line(format_args!(
            "made the CA {} with {subject}, valid until {}",
            path.display(),
            not_after.date()
        ));
        output.line(format_args!(
            "Anyone with {} can make certificates for this cluster. Members and clients don't need it.",
            key_path.display()
        ));
        Ok(authority)
    }
}

/// The server and the peer certificate of a member. Programs on the same machine may use the server as localhost.
fn pair(pki: &PkiDir, name: &Name, hosts: &[Host], for_clients: &[Host]) -> [RequiredLeaf; 2] {
    let local = [
        Host::Dns("localhost".to_owned()),
        Host::Ip(Ipv4Addr::LOCALHOST.into()),
        Host::Ip(Ipv6Addr::LOCALHOST.into()),
    ];
    pki.member(name).map(|leaf| {
        let mut all = match leaf.role {
            Role::Server => [hosts, for_clients, &local].concat(),
            _ => hosts.to_vec(),
        };
        let mut seen = BTreeSet::new();
        all.retain(|host| seen.insert(host.clone()));
        (leaf, all)
    })
}

fn listed(hosts: &[Host]) -> String {
    match hosts {
        [] => "no host".to_owned(),
        _ => hosts.iter().map(Host::to_string).collect::<Vec<_>>().join(", "),
    }
}
