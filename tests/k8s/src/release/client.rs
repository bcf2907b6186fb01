//! The clients' view of a release: its Secret, its members and their leader.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use quorate_kit::client::{Client, Retry};
use quorate_kit::load::{Endpoint, Running};
use quorate_kit::tls::{ClientFiles, Pair};
use quorate_kit::{Load, background};
use quorate_types::proto::etcdserverpb::{
    Member, MemberListRequest, MemberListResponse, StatusRequest, StatusResponse,
};

use super::{NAME, Release, TIMEOUT};
use crate::kubectl::{attempt, wait_for};

/// The member that leads, and since which term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The name of the member, and of its pod.
    pub name: String,
    pub term: u64,
}

impl Release {
    /// The URLs and certificates that the chart's Secret gives to applications.
    pub fn endpoints(&self) -> Result<Vec<Endpoint>, String> {
        let secret = self.get(&["secret", &format!("{NAME}-client")])?;
        let entry = |key: &str| {
            let text = secret["data"][key]
                .as_str()
                .ok_or_else(|| format!("the Secret has no entry {key}"))?;
            BASE64_STANDARD.decode(text).map_err(|error| format!("{key}: {error}"))
        };
        let file = |key: &str| {
            let path = self.dir.join(key);
            std::fs::write(&path, entry(key)?).map_err(|error| error.to_string())?;
            Ok::<PathBuf, String>(path)
        };
        let tls = ClientFiles {
            ca: file("ca.crt")?,
            client: Pair {
                cert: file("tls.crt")?,
                key: file("tls.key")?,
            },
        };
        let urls = String::from_utf8(entry("endpoints")?).map_err(|error| error.to_string())?;
        let endpoint = |url: &str| Endpoint {
            url: url.trim().to_owned(),
            tls: Some(tls.clone()),
        };
        Ok(urls.split(',').map(endpoint).collect())
    }

    /// The URLs of all members, as they publish them, with the certificates of the Secret.
    pub fn all_endpoints(&self) -> Vec<Endpoint> {
        let tls = self.endpoints().unwrap().remove(0).tls;
        let members = wait_for("the list of members", TIMEOUT, || self.members()).0;
        let urls = members.into_iter().flat_map(|member| member.client_ur_ls);
        urls.map(|url| Endpoint { url, tls: tls.clone() }).collect()
    }

    /// A client of the members that the Secret names.
    pub fn client(&self) -> Result<Client, String> {
        let _runtime = background::handle().enter();
        let connections = self.endpoints()?.iter().map(Endpoint::rpc).collect();
        Ok(Client::new(connections).within(Duration::from_secs(3)))
    }

    /// The members, as a quorum knows them.
    pub fn members(&self) -> Result<Vec<Member>, String> {
        let client = self.client()?;
        let response: MemberListResponse = background::wait_for(async move {
            let request = MemberListRequest { linearizable: true };
            client
                .call("/etcdserverpb.Cluster/MemberList", &request, Retry::IfUnavailable)
                .await
        })
        .map_err(|status| format!("list the members: {status}"))?;
        Ok(response.members)
    }

    /// The id of each member by its name.
    pub fn ids(&self) -> BTreeMap<String, u64> {
        let (members, _) = wait_for("the list of members", TIMEOUT, || self.members());
        members.into_iter().map(|member| (member.name, member.id)).collect()
    }

    /// Waits until a new member has taken over the name `name` from the member `old`. Returns how long that took.
    pub fn wait_replaced(&self, name: &str, old: u64, timeout: Duration) -> Duration {
        let what = format!("a new member {name}");
        let replaced = || {
            let members = self.members()?;
            match members.iter().find(|member| member.name == name) {
                Some(member) if member.id != old => self.check_members(members.len()),
                _ => Err(format!("the members are {members:?}")),
            }
        };
        wait_for(&what, timeout, replaced).1
    }

    pub fn put(&self, key: &'static str, value: &'static str) {
        let put = || {
            let client = self.client()?;
            background::wait_for(async move { client.put(key, value).await }).map_err(|status| status.to_string())
        };
        wait_for("a write", TIMEOUT, put);
    }

    pub fn read(&self, key: &'static str) -> Option<String> {
        let read = || {
            let client = self.client()?;
            background::wait_for(async move { client.get(key).await }).map_err(|status| status.to_string())
        };
        let kv = wait_for("a read", TIMEOUT, read).0.kvs.pop()?;
        Some(String::from_utf8_lossy(&kv.value).into_owned())
    }

    /// Runs `quoratectl` against one pod, with the certificates of the Secret.
    pub fn ctl(&self, ordinal: usize, args: &[&str]) -> String {
        let run = || {
            let tls = self.endpoints()?.remove(0).tls.unwrap();
            let flags = [
                format!(
                    "--endpoints=https://{NAME}-{ordinal}.{NAME}.{}.svc.cluster.local:2379",
                    self.namespace
                ),
                format!("--cacert={}", tls.ca.display()),
                format!("--cert={}", tls.client.cert.display()),
                format!("--key={}", tls.client.key.display()),
            ];
            let all: Vec<_> = flags.iter().map(String::as_str).chain(args.iter().copied()).collect();
            attempt(self.settings.quoratectl.to_str().unwrap(), &all, "")
        };
        wait_for("quoratectl", TIMEOUT, run).0
    }

    /// Waits for `count` members, and checks that each of their pods has the key.
    pub fn assert_all_have(&self, count: usize, key: &str, value: &str) {
        self.wait_members(count, 2 * TIMEOUT);
        for ordinal in 0..count {
            assert_eq!(
                self.ctl(ordinal, &["get", key, "--print-value-only"]).trim(),
                value,
                "{NAME}-{ordinal}"
            );
        }
    }

    /// The leader in whose name all members agree.
    pub fn leader(&self) -> Result<Leader, String> {
        let tls = self.endpoints()?.remove(0).tls;
        let members = self.members()?;
        let mut message = BTreeSet::new();
        for member in &members {
            let url = member
                .client_ur_ls
                .first()
                .ok_or_else(|| format!("{} has not started", member.name))?;
            let endpoint = Endpoint {
                url: url.clone(),
                tls: tls.clone(),
            };
            let status: StatusResponse = background::wait_for(async move {
                let path = "/etcdserverpb.Maintenance/Status";
                endpoint.rpc().unary(path, &StatusRequest::default()).await
            })
            .map_err(|status| format!("ask {} for its status: {status}", member.name))?;
            message.insert((status.leader, status.raft_term));
        }
        let leads = |(id, term)| {
            let leader = members.iter().find(|member| member.id == id)?;
            Some(Leader {
                name: leader.name.clone(),
                term,
            })
        };
        match message.len() {
            1 => message
                .pop_first()
                .and_then(leads)
                .ok_or_else(|| "there is no leader".to_owned()),
            _ => Err(format!("the members name several leaders and terms: {message:?}")),
        }
    }

    pub fn wait_leader(&self) -> Leader {
        wait_for("the members to agree on a leader", TIMEOUT, || self.leader()).0
    }

    /// Starts clients that use the Secret as applications do. All their responses are recorded.
    pub fn load(&self) -> Running {
        // A member without power does not even refuse requests. Clients then soon try another one.
        self.load_with_timeout(Duration::from_secs(1))
    }

    /// Starts a load with etcdctl's timeout, and waits until it is being served.
    pub fn load_for_rollout(&self) -> Running {
        let load = self.load_with_timeout(Duration::from_secs(5));
        load.wait_acknowledged(100);
        load
    }

    fn load_with_timeout(&self, timeout: Duration) -> Running {
        let (endpoints, _) = wait_for("the Secret for applications", TIMEOUT, || self.endpoints());
        let load = Load::at(endpoints, &self.dir).clients(8).watchers(1).retrying();
        load.thinking(Duration::from_millis(20)).timeout(timeout).start()
    }
}

/// Ends the load and checks its record: no acknowledged write is lost, and all responses fit one order of all
/// operations. Returns a summary.
pub fn finish(load: Running) -> String {
    let record = load.finish();
    record.check();
    format!(
        "{} requests completed, {} failed, longest time without a write {} ms",
        record.responded(),
        record.failed() + record.unknown(),
        record.longest_pause().as_millis()
    )
}

/// Like [`finish`], but no request may have failed.
pub fn finish_without_failure(load: Running) -> String {
    load.wait_acknowledged(100);
    let record = load.finish();
    record.check();
    assert!(record.errors.is_empty(), "no request may fail: {:?}", record.errors);
    let pause = record.longest_pause().as_millis();
    format!(
        "{} requests, none failed, longest time without a write {pause} ms",
        record.responded()
    )
}
