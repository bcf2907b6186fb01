//! Finds the pod of a member by its peer URLs.
//!
//! The order of the members table says nothing, and a member that has never started has no name. A name alone proves
//! nothing either: while a cluster moves to another namespace, both have members called `kv-0`.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_types::MemberId;

use super::{Member, Ordinal};

/// The parts of the host names of a StatefulSet's pods: `kv-3.kv.default.svc`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Naming {
    /// Name of the StatefulSet.
    pub set: Arc<str>,
    /// `spec.serviceName`: its headless service.
    pub service: Arc<str>,
    pub namespace: Arc<str>,
}

/// A row of the members table, as `MemberList` returns it.
#[derive(Clone, Debug, Default)]
pub struct ListedMember {
    pub id: MemberId,
    pub name: String,
    pub peer_urls: Vec<String>,
    pub is_learner: bool,
}

impl Naming {
    /// Finds each member's pod. If two members have URLs of the same pod, the second belongs to none.
    pub fn members(&self, listed: impl IntoIterator<Item = ListedMember>) -> Vec<Member> {
        let mut taken = BTreeSet::new();
        let member = |listed: ListedMember| {
            let mut ordinals = listed.peer_urls.iter().filter_map(|url| self.ordinal(url));
            let urls = listed.peer_urls.join(",");
            Member {
                id: listed.id,
                ordinal: ordinals.next().filter(|ordinal| taken.insert(*ordinal)),
                is_learner: listed.is_learner,
                has_started: !listed.name.is_empty(),
                label: match listed.name.as_str() {
                    "" => urls.into(),
                    name => format!("{name} ({urls})").into(),
                },
            }
        };
        listed.into_iter().map(member).collect()
    }

    /// The pod that a peer URL leads to. The domain of the Kubernetes cluster may follow the host name, or be left out.
    pub fn ordinal(&self, peer_url: &str) -> Option<Ordinal> {
        let (_, address) = peer_url.split_once("://")?;
        let host = address.split([':', '/']).next()?;
        let number = host.strip_prefix(&*self.set)?.strip_prefix('-')?;
        let (number, domain) = number.split_once('.')?;
        let service = format!("{}.{}.svc", self.service, self.namespace);
        let rest = domain.strip_prefix(&service)?;
        let is_plain = number == "0" || !number.starts_with(['0', '+']);
        let ordinal = number.parse().ok().filter(|_| is_plain)?;
        (rest.is_empty() || rest.starts_with('.')).then_some(Ordinal(ordinal))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn naming() -> Naming {
        Naming {
            set: "kv".into(),
            service: "kv".into(),
            namespace: "prod".into(),
        }
    }

    #[test]
    fn a_peer_url_leads_to_its_pod() {
        for (url, ordinal) in [
            ("https://kv-0.kv.prod.svc.cluster.local:2380", Some(0)),
            ("https://kv-11.kv.prod.svc:2380", Some(11)),
            ("http://kv-3.kv.prod.svc.example.org", Some(3)),
            ("https://kv-3.kv.test.svc.cluster.local:2380", None),
            ("https://kv-3.kv.prod.svcs:2380", None),
            ("https://kv-3.other.prod.svc:2380", None),
            ("https://kvx-3.kv.prod.svc:2380", None),
            ("https://kv-03.kv.prod.svc:2380", None),
            ("https://kv-+3.kv.prod.svc:2380", None),
            ("https://kv-a-3.kv.prod.svc:2380", None),
            ("https://10.0.0.3:2380", None),
            ("kv-3.kv.prod.svc:2380", None),
        ] {
            assert_eq!(naming().ordinal(url), ordinal.map(Ordinal), "{url}");
        }
    }

    #[test]
    fn members_are_found_by_url_and_never_by_place_or_name() {
        let listed = |id, name: &str, host: &str| ListedMember {
            id: MemberId(id),
            name: name.to_owned(),
            peer_urls: vec![format!("https://{host}:2380")],
            is_learner: false,
        };
        let members = naming().members([
            listed(1, "kv-2", "kv-2.kv.prod.svc"),
            listed(2, "", "kv-10.kv.prod.svc"),
            listed(3, "kv-0", "kv-0.kv.old.svc"),
            listed(4, "kv-2", "kv-2.kv.prod.svc.cluster.local"),
        ]);
        let ordinals: Vec<_> = members.iter().map(|member| member.ordinal).collect();
        assert_eq!(ordinals, [Some(Ordinal(2)), Some(Ordinal(10)), None, None]);
        assert!(members[0].has_started && !members[1].has_started);
        assert_eq!(&*members[1].label, "https://kv-10.kv.prod.svc:2380");
        assert_eq!(&*members[2].label, "kv-0 (https://kv-0.kv.old.svc:2380)");
    }
}
