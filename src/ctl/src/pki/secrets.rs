//! `quoratectl pki secrets`: keeps the certificates of a cluster in Kubernetes in Secrets. The chart runs it as a Job
//! at each installation and upgrade.
//!
//! ```text
//! NAME-ca        tls.crt, tls.key           the CA; no pod mounts it
//! NAME-server    tls.crt, tls.key, ca.crt   for the client port
//! NAME-peer      tls.crt, tls.key, ca.crt   between members
//! NAME-client    tls.crt, tls.key, ca.crt, endpoints
//! ```
//!
//! It fills a directory from the Secrets, lets `init` and `renew` work on it, and writes back what they have changed.
//! So a Secret that exists keeps its key, and a certificate is renewed only when it is due.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Secret;
use quorate_pki::names::Name;
use quorate_pki::secret::{CA, CERTIFICATE, ENDPOINTS, KEY};

use super::directory::{PkiDir, StagedFile};
use super::{init, renew};
use crate::Output;
use crate::kubernetes::{SecretsClient, entry};

// Without a group of its own, because the flattened arguments have one with the same name.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct Arguments {
    /// The beginning of the names of the Secrets
    #[arg(long, value_name = "NAME")]
    secrets: String,
    /// Value of the entry `endpoints` in the Secret for clients
    #[arg(long, value_name = "URLS")]
    endpoints: String,
    /// A label for the Secrets. Repeat this for each label
    #[arg(long = "label", value_name = "KEY=VALUE")]
    labels: Vec<String>,
    #[command(flatten)]
    init: init::Arguments,
}

/// A Secret, and the files that it holds.
struct ManagedSecret {
    name: String,
    files: Vec<(&'static str, PathBuf)>,
    /// As it was read.
    existing: Option<Secret>,
}

impl Arguments {
    pub fn run(self, dir: &Path, output: &mut Output) -> Result<()> {
        let api = SecretsClient::in_cluster()?;
        let pki = PkiDir::create(dir)?;
        let mut secrets = self.managed_secrets(&pki)?;
        drop(pki);
        for managed in &mut secrets {
            managed.existing = api.get(&managed.name)?;
            managed.unpack()?;
        }
        let mut inner_output = Output::default();
        self.init.run(dir, &mut inner_output)?;
        renew::Arguments::default().run(dir, &mut inner_output)?;
        output.warnings += &inner_output.warnings;
        for managed in &secrets {
            let content = managed.content(&self.endpoints)?;
            let what = match &managed.existing {
                Some(existing) if is_same(existing, &content)? => "has not changed",
                existing => {
                    api.store(&managed.name, &managed.updated(content, &self.labels))?;
                    if existing.is_some() { "was renewed" } else { "was made" }
                }
            };
            output.line(format_args!("Secret {}/{} {what}", api.namespace(), managed.name));
        }
        Ok(())
    }

    fn managed_secrets(&self, pki: &PkiDir) -> Result<Vec<ManagedSecret>> {
        let owner = self.init.pods().context("--kubernetes is missing")?;
        let [server, peer] = pki.member(owner);
        let client = pki.client(&"root".parse::<Name>().map_err(anyhow::Error::msg)?);
        let leaf = |suffix: &str, leaf: &super::directory::Leaf| ManagedSecret {
            name: format!("{}-{suffix}", self.secrets),
            files: vec![(CERTIFICATE, leaf.cert()), (KEY, leaf.key()), (CA, pki.bundle())],
            existing: None,
        };
        let ca = ManagedSecret {
            name: format!("{}-ca", self.secrets),
            files: vec![(CERTIFICATE, pki.bundle()), (KEY, pki.ca_key())],
            existing: None,
        };
        Ok(vec![
            ca,
            leaf("server", &server),
            leaf("peer", &peer),
            leaf("client", &client),
        ])
    }
}

impl ManagedSecret {
    /// Writes the entries into the directory. The CA's certificate comes from its own Secret.
    fn unpack(&self) -> Result<()> {
        let Some(existing) = &self.existing else { return Ok(()) };
        for (key, path) in self.files.iter().filter(|(key, _)| *key != CA) {
            if let Some(text) = entry(existing, key)? {
                StagedFile::key(path, text)?.commit()?;
            }
        }
        Ok(())
    }

    fn content(&self, endpoints: &str) -> Result<Vec<(&'static str, String)>> {
        let read = |(key, path): &(&'static str, PathBuf)| {
            let text = fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
            Ok((*key, text))
        };
        let mut content = self.files.iter().map(read).collect::<Result<Vec<_>>>()?;
        if self.name.ends_with("-client") {
            content.push((ENDPOINTS, endpoints.to_owned()));
        }
        Ok(content)
    }

    /// An existing Secret keeps its metadata and its other entries.
    fn updated(&self, content: Vec<(&str, String)>, labels: &[String]) -> Secret {
        let mut secret = self.existing.clone().unwrap_or_else(|| {
            let labels = labels.iter().filter_map(|label| label.split_once('='));
            let mut secret = Secret::default();
            secret.metadata.name = Some(self.name.clone());
            secret.metadata.labels = Some(labels.map(|(key, value)| (key.into(), value.into())).collect());
            secret
        });
        secret.type_ = Some("kubernetes.io/tls".to_owned());
        secret.string_data = Some(content.into_iter().map(|(key, text)| (key.to_owned(), text)).collect());
        secret
    }
}

fn is_same(existing: &Secret, content: &[(&'static str, String)]) -> Result<bool> {
    for (key, text) in content {
        if entry(existing, key)? != Some(text) {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_secret_that_exists_keeps_what_others_wrote() {
        let mut managed = ManagedSecret {
            name: "kv-client".to_owned(),
            files: Vec::new(),
            existing: None,
        };
        let created = json!(managed.updated(vec![("tls.crt", "new".to_owned())], &["app=kv".to_owned()]));
        assert_eq!(created["metadata"]["labels"]["app"], "kv");
        assert_eq!(created["stringData"]["tls.crt"], "new");
        let existing = json!({
            "metadata": { "name": "kv-client", "resourceVersion": "7", "annotations": { "a": "b" } },
            "data": { "more": "eA==", "tls.crt": "b2xk" },
        });
        let secret = managed
            .existing
            .insert(serde_json::from_value(existing.clone()).unwrap());
        assert!(!is_same(secret, &[("tls.crt", "new".to_owned())]).unwrap());
        assert!(is_same(secret, &[("tls.crt", "old".to_owned())]).unwrap());
        let changed = json!(managed.updated(vec![("tls.crt", "new".to_owned())], &[]));
        assert_eq!(changed["metadata"], existing["metadata"]);
        assert_eq!(changed["data"]["more"], "eA==");
    }
}
