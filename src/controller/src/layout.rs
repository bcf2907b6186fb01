//! The layout of a StatefulSet's members: their names, their addresses and the Secrets that they use. It is read from
//! the pod template, so it holds for every release of the chart.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Container, PersistentVolumeClaim};
use kube::ResourceExt as _;

use crate::crd::{ClientMode, Password};
use crate::facts::{Naming, Ordinal, REPLICAS_MAX};
use crate::objects::names;

/// The variable in the command line that becomes the pod's name.
const POD_NAME: &str = "$(POD_NAME)";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    pub naming: Naming,
    /// With [`POD_NAME`] in place of the pod's name.
    peer_url: String,
    /// The domain of the members' host names.
    pub host_domain: String,
    /// The Secret for clients.
    pub client_secret: String,
    /// The Secrets that the members mount.
    pub member_secrets: Vec<String>,
    pub client_mode: ClientMode,
    /// The log is outside the data directory.
    pub has_wal_dir: bool,
    /// Only if root has no client certificate to log in with.
    pub root_password: Option<Password>,
    /// The user's labels for all objects of the cluster.
    pub common_labels: BTreeMap<String, String>,
}

impl Layout {
    pub fn of(set: &StatefulSet) -> Self {
        let name = set.name_any();
        let namespace = set.namespace().unwrap_or_default();
        let spec = set.spec.as_ref();
        let service = spec.and_then(|spec| spec.service_name.clone());
        let service = service
            .filter(|service| !service.is_empty())
            .unwrap_or_else(|| name.clone());
        let pod = spec.and_then(|spec| spec.template.spec.as_ref());
        let member = pod.and_then(|pod| pod.containers.iter().find(|container| container.name == names::APP));
        let flag = |flag: &str| member.and_then(|member| flag_of(member, flag));
        let usual = format!("{service}.{namespace}.svc.cluster.local");
        let peer_url =
            flag("initial-advertise-peer-urls").unwrap_or_else(|| format!("https://{POD_NAME}.{usual}:2380"));
        let host_domain = host_of(&peer_url).and_then(|host| host.strip_prefix(POD_NAME)?.strip_prefix('.'));
        let volumes = pod.and_then(|pod| pod.volumes.as_ref()).into_iter().flatten();
        let secret = |name: &str| volumes.clone().find(|volume| volume.name == name)?.secret.as_ref();
        let mounted = ["server", "peer"]
            .into_iter()
            .filter_map(|role| secret(role)?.secret_name.clone());
        let mut variables = member.into_iter().flat_map(|member| member.env.iter().flatten());
        let client_mode = match (flag("listen-client-urls"), flag("trusted-ca-file")) {
            (Some(url), _) if url.starts_with("http://") => ClientMode::Plaintext,
            (Some(_), None) => ClientMode::Password,
            _ => ClientMode::MutualTls,
        };
        let root_password = secret("root-password").filter(|_| client_mode != ClientMode::MutualTls);
        let root_password = root_password.and_then(|source| {
            Some(Password {
                secret: source.secret_name.clone()?,
                key: source.items.as_ref()?.first()?.key.clone(),
            })
        });
        let client_secret = set
            .annotations()
            .get(names::CLIENT_SECRET)
            .filter(|name| !name.is_empty());
        let common_labels = set.annotations().get(names::COMMON_LABELS);
        Self {
            common_labels: common_labels
                .and_then(|text| serde_json::from_str(text).ok())
                .unwrap_or_default(),
            host_domain: host_domain.unwrap_or(&usual).to_owned(),
            peer_url,
            client_secret: client_secret.cloned().unwrap_or_else(|| format!("{name}-client")),
            member_secrets: mounted.collect(),
            client_mode,
            has_wal_dir: flag("wal-dir").is_some() || variables.any(|variable| variable.name == "ETCD_WAL_DIR"),
            root_password,
            naming: Naming {
                set: name.into(),
                service: service.into(),
                namespace: namespace.into(),
            },
        }
    }

    pub fn name(&self) -> &Arc<str> {
        &self.naming.set
    }

    pub fn pod_name(&self, ordinal: Ordinal) -> String {
        format!("{}-{ordinal}", self.naming.set)
    }

    /// The pod's name in DNS.
    pub fn host(&self, ordinal: Ordinal) -> String {
        format!("{}.{}", self.pod_name(ordinal), self.host_domain)
    }

    /// The DNS domain of the Kubernetes cluster.
    pub fn cluster_domain(&self) -> &str {
        let Naming { service, namespace, .. } = &self.naming;
        let domain = self.host_domain.strip_prefix(&format!("{service}.{namespace}.svc."));
        domain.unwrap_or("cluster.local")
    }

    /// The URL of the Service for clients, which has only members that are ready.
    pub fn service_url(&self) -> String {
        let Naming { set, namespace, .. } = &self.naming;
        let scheme = self.client_mode.scheme();
        let domain = self.cluster_domain();
        format!("{scheme}://{set}-client.{namespace}.svc.{domain}:2379")
    }

    /// For a user's Secret. A connection through the Service stays with one member even if its Node is lost, so the
    /// members follow. The Service comes first, because it outlasts a scale-down.
    pub fn endpoints(&self, replicas: u32) -> String {
        let scheme = self.client_mode.scheme();
        let members =
            (0..replicas.min(REPLICAS_MAX)).map(|ordinal| format!("{scheme}://{}:2379", self.host(Ordinal(ordinal))));
        Vec::from_iter(std::iter::once(self.service_url()).chain(members)).join(",")
    }

    /// As the member itself publishes it.
    pub fn peer_url(&self, ordinal: Ordinal) -> String {
        self.peer_url.replace(POD_NAME, &self.pod_name(ordinal))
    }

    /// The ordinal of an object whose name is `prefix`, the StatefulSet's name and a number, such as `data-kv-3`.
    pub fn ordinal(&self, prefix: &str, object: &str) -> Option<Ordinal> {
        ordinal(prefix, &self.naming.set, object)
    }

    pub fn claim_ordinal(&self, claim: &PersistentVolumeClaim) -> Option<Ordinal> {
        self.ordinal("data-", &claim.name_any())
    }

    pub fn claim_name(&self, ordinal: Ordinal) -> String {
        format!("data-{}", self.pod_name(ordinal))
    }
}

/// Like [`Layout::ordinal`], for a StatefulSet that may not exist yet. Ordinals end at [`REPLICAS_MAX`].
pub fn ordinal(prefix: &str, set: &str, object: &str) -> Option<Ordinal> {
    let number = object.strip_prefix(prefix)?.strip_prefix(set)?.strip_prefix('-')?;
    let is_plain = number == "0" || !number.starts_with(['0', '+']);
    number
        .parse()
        .ok()
        .filter(|number| is_plain && *number < REPLICAS_MAX)
        .map(Ordinal)
}

/// The value of `--flag=value` in the command line of a container.
fn flag_of(container: &Container, flag: &str) -> Option<String> {
    let words = container.command.iter().chain(&container.args).flatten();
    let mut values = words.filter_map(|word| word.strip_prefix("--")?.strip_prefix(flag)?.strip_prefix('='));
    values.next().map(str::to_owned)
}

fn host_of(url: &str) -> Option<&str> {
    let (_, address) = url.split_once("://")?;
    address.split([':', '/']).next()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn set(args: &[&str]) -> StatefulSet {
        serde_json::from_value(json!({
            "metadata": {
                "name": "kv",
                "namespace": "prod",
                "annotations": { "quorate.io/client-secret": "mine" },
            },
            "spec": {
                "serviceName": "peers",
                "selector": {},
                "template": { "spec": {
                    "containers": [{ "name": "quorate", "args": args }],
                    "volumes": [{ "name": "server", "secret": { "secretName": "a" } }, { "name": "tmp" }],
                } },
            },
        }))
        .unwrap()
    }

    #[test]
    fn addresses_are_those_that_members_publish() {
        let layout = Layout::of(&set(&[
            "--name=$(POD_NAME)",
            "--initial-advertise-peer-urls=https://$(POD_NAME).peers.prod.svc.example.org:2380",
        ]));
        let ordinal = Ordinal(11);
        assert_eq!(layout.host(ordinal), "kv-11.peers.prod.svc.example.org");
        assert_eq!(
            layout.peer_url(ordinal),
            "https://kv-11.peers.prod.svc.example.org:2380"
        );
        assert_eq!(layout.naming.ordinal(&layout.peer_url(ordinal)), Some(ordinal));
        assert_eq!(layout.client_secret, "mine");
        assert_eq!(layout.member_secrets, ["a"]);
    }

    #[test]
    fn without_the_flags_of_the_chart_the_usual_names_hold() {
        let layout = Layout::of(&set(&[]));
        assert_eq!(
            layout.peer_url(Ordinal(0)),
            "https://kv-0.peers.prod.svc.cluster.local:2380"
        );
        let layout = Layout::of(&StatefulSet {
            metadata: set(&[]).metadata,
            ..StatefulSet::default()
        });
        assert_eq!(layout.host(Ordinal(0)), "kv-0.kv.prod.svc.cluster.local");
    }

    #[test]
    fn objects_belong_to_an_ordinal_by_their_exact_name() {
        let layout = Layout::of(&set(&[]));
        for (prefix, object, ordinal) in [
            ("", "kv-3", Some(3)),
            ("data-", "data-kv-10", Some(10)),
            ("data-", "kv-3", None),
            ("", "kv-03", None),
            ("", "kv-999999", None),
            ("", "kv-client-0", None),
            ("", "kvx-0", None),
        ] {
            assert_eq!(layout.ordinal(prefix, object), ordinal.map(Ordinal), "{object}");
        }
    }
}
