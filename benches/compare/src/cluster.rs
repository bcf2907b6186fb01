//! The server under test: one member, or several on loopback that form a cluster from a static list.
//!
//! Every workload runs on a [`Cluster`], also with one member, so it need not know how many there are.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use http::HeaderValue;
use prost::Message;
use quorate_client::{Client, ClientTlsOptions, Config, Credentials};
use quorate_load::grpc::{CallError, Caller, Endpoint, Rpc, frame};
use quorate_os::usage;
use quorate_types::proto::etcdserverpb::*;

use crate::node::{ClusterSettings, InitialCluster, Node, NodeLayout, Stop};
use crate::program::Program;
use crate::sites;
use crate::tls::TlsMaterial;
use crate::volume::OPERATIONS_PER_SEC;

const LEADER_TIMEOUT: Duration = Duration::from_secs(60);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1800);
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(30);
const HEALTHY_PAUSE: Duration = Duration::from_millis(200);
const UNHEALTHY: &str = "etcdserver: unhealthy cluster";
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Name, role and password of the user with `--users`.
pub const USER: &str = "root";

/// The members that the clients are connected to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Via {
    Leader,
    /// All members in turn, beginning with the leader.
    All,
    /// One member that is not the leader.
    Follower,
}

impl Via {
    pub fn parse(word: &str) -> Option<Self> {
        match word {
            "leader" => Some(Self::Leader),
            "all" => Some(Self::All),
            "follower" => Some(Self::Follower),
            _ => None,
        }
    }

    pub fn words(self) -> &'static str {
        match self {
            Self::Leader => "the leader alone",
            Self::All => "all members, one after the other",
            Self::Follower => "one follower alone",
        }
    }
}

/// The current leader and its term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// Index in [`Cluster::nodes`].
    pub leader: usize,
    pub term: u64,
}

pub struct Cluster {
    program: Program,
    settings: ClusterSettings,
    parent: PathBuf,
    /// The number of members so far, including removed ones.
    started: usize,
    nodes: Vec<Node>,
}

impl Cluster {
    /// Starts all members on fresh directories under `parent` and waits until each serves a linearizable read.
    pub async fn start(
        program: &Program,
        parent: &Path,
        members: usize,
        settings: &ClusterSettings,
    ) -> anyhow::Result<Self> {
        let mut layouts = (0..members)
            .map(|member| NodeLayout::prepare(parent, format!("m{member}"), settings))
            .collect::<anyhow::Result<Vec<_>>>()?;
        if settings.sites {
            for (member, layout) in layouts.iter_mut().enumerate() {
                layout.group = Some(sites::group(member));
            }
            sites::connect(&Vec::from_iter(layouts.iter().map(NodeLayout::peer_ports)))?;
        }
        let words: Vec<_> = layouts
            .iter()
            .map(|layout| layout.initial_cluster_entry(settings))
            .collect();
        let initial_cluster = InitialCluster {
            members: words.join(","),
            existing: false,
        };
        let nodes = layouts
            .into_iter()
            .map(|layout| Node::spawn(program, settings, layout, initial_cluster.clone()))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let mut cluster = Self {
            program: program.clone(),
            settings: settings.clone(),
            parent: parent.to_owned(),
            started: members,
            nodes,
        };
        for node in &mut cluster.nodes {
            node.wait_until_serving(None).await?;
        }
        cluster.leadership().await?;
        if settings.users {
            cluster.enable_auth().await.context("make a user")?;
        }
        Ok(cluster)
    }

    /// Creates a user with all permissions, whose token all clients send from then on.
    pub async fn enable_auth(&mut self) -> anyhow::Result<()> {
        let mut caller = Caller::connect(&self.any()).await?;
        let user = || USER.to_owned();
        let add = AuthUserAddRequest {
            name: user(),
            password: user(),
            ..Default::default()
        };
        let grant = AuthUserGrantRoleRequest {
            user: user(),
            role: user(),
        };
        let log_in = AuthenticateRequest {
            name: user(),
            password: user(),
        };
        let _: AuthUserAddResponse = caller.unary(Rpc::UserAdd, &add).await?;
        let _: AuthUserGrantRoleResponse = caller.unary(Rpc::UserGrantRole, &grant).await?;
        let _: AuthEnableResponse = caller.unary(Rpc::AuthEnable, &AuthEnableRequest {}).await?;
        let login: AuthenticateResponse = caller.unary(Rpc::Authenticate, &log_in).await?;
        let token = HeaderValue::from_str(&login.token).context("read the token")?;
        for node in &mut self.nodes {
            node.token = Some(token.clone());
        }
        Ok(())
    }

    /// Limits the volumes of the present members and of later ones.
    pub fn limit_volumes(&mut self) -> anyhow::Result<()> {
        self.settings.are_volumes_limited = true;
        self.nodes
            .iter()
            .try_for_each(|node| node.volume()?.limit(OPERATIONS_PER_SEC))
    }

    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    pub fn node_mut(&mut self, at: usize) -> &mut Node {
        &mut self.nodes[at]
    }

    pub fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(Node::pid).collect()
    }

    /// A member for requests that any member can serve.
    pub fn any(&self) -> Endpoint {
        self.nodes[0].endpoint()
    }

    /// CPU time of all members since each was started.
    pub fn cpu_time(&self) -> anyhow::Result<Duration> {
        usage::cpu_time_of(&self.pids()).context("read the servers' CPU time")
    }

    /// Waits until all members name the same leader in the same term. All members must be running.
    pub async fn leadership(&self) -> anyhow::Result<Leadership> {
        let began = Instant::now();
        loop {
            match self.agreed().await {
                Ok(Some(leadership)) => return Ok(leadership),
                Ok(None) => ensure!(
                    began.elapsed() < LEADER_TIMEOUT,
                    "the members name no common leader after {LEADER_TIMEOUT:?}"
                ),
                Err(error) if began.elapsed() > LEADER_TIMEOUT => return Err(error),
                Err(_) => {}
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn agreed(&self) -> anyhow::Result<Option<Leadership>> {
        let mut views = Vec::with_capacity(self.nodes.len());
        for node in &self.nodes {
            let status = node.status().await?;
            let own = status.header.context("a status without a header")?.member_id;
            views.push((own, status.leader, status.raft_term));
        }
        let (_, leader, term) = views[0];
        let agreed = leader != 0 && views.iter().all(|view| (view.1, view.2) == (leader, term));
        let at = views.iter().position(|view| view.0 == leader);
        Ok(at.filter(|_| agreed).map(|leader| Leadership { leader, term }))
    }

    /// The endpoints for clients that connect `via` these members. The leader comes first if it is among them.
    pub async fn endpoints(&self, via: Via) -> anyhow::Result<Vec<Endpoint>> {
        if self.nodes.len() == 1 {
            return Ok(vec![self.any()]);
        }
        let leader = self.leadership().await?.leader;
        let from_leader = (0..self.nodes.len()).map(|step| (leader + step) % self.nodes.len());
        let chosen: Vec<_> = match via {
            Via::Leader => from_leader.take(1).collect(),
            Via::All => from_leader.collect(),
            Via::Follower => from_leader.skip(1).take(1).collect(),
        };
        Ok(chosen.into_iter().map(|at| self.nodes[at].endpoint()).collect())
    }

    /// A client of all members, which repeats requests as etcd's own client does.
    pub fn client(&self) -> anyhow::Result<Client> {
        let addresses = self.nodes.iter().map(|node| node.endpoint().addr.to_string());
        let tls = self.settings.clients.as_ref().map(|material| ClientTlsOptions {
            identity: Some((material.cert_file.clone(), material.key_file.clone())),
            trusted_ca_file: Some(material.ca_file.clone()),
            ..ClientTlsOptions::default()
        });
        let credentials = if self.settings.users {
            Credentials::Password {
                user: USER.to_owned(),
                password: USER.to_owned(),
            }
        } else {
            Credentials::None
        };
        let config = Config {
            tls,
            credentials,
            ..Config::new(addresses)
        };
        Client::new(config).context("make a client of all members")
    }

    /// Stops all members at the same time. Returns how long the last one took.
    pub async fn stop_all(&mut self, how: Stop) -> anyhow::Result<Duration> {
        let began = Instant::now();
        for node in &self.nodes {
            node.signal(how)?;
        }
        for node in &mut self.nodes {
            node.wait_for_exit().await?;
        }
        Ok(began.elapsed())
    }

    /// Restarts all members on their data. Returns the time until each serves a linearizable read that finds `key`.
    pub async fn restart_all(&mut self, key: &[u8]) -> anyhow::Result<Duration> {
        let began = Instant::now();
        for node in &mut self.nodes {
            node.respawn()?;
        }
        for node in &mut self.nodes {
            node.wait_until_serving(Some(key)).await?;
        }
        Ok(began.elapsed())
    }

    /// Restarts the stopped member `at`. Waits until it serves, all members agree on a leader, and it has caught up.
    pub async fn restart_member(&mut self, at: usize) -> anyhow::Result<()> {
        self.nodes[at].respawn()?;
        self.nodes[at].wait_until_serving(None).await?;
        let leader = self.leadership().await?.leader;
        self.wait_until_caught_up(at, leader).await
    }

    /// Waits until the member's own revision has reached the one that `leader` had a moment before.
    pub async fn wait_until_caught_up(&mut self, at: usize, leader: usize) -> anyhow::Result<()> {
        let began = Instant::now();
        loop {
            self.nodes[at].check_alive()?;
            // Ignore members that don't respond in time, and retry.
            let goal = self.nodes[leader].own_revision().await;
            let own = self.nodes[at].own_revision().await;
            if let (Ok(goal), Ok(own)) = (&goal, &own)
                && own >= goal
            {
                return Ok(());
            }
            ensure!(
                began.elapsed() < CATCH_UP_TIMEOUT,
                "a member is at {own:?} where the leader is at {goal:?}, after {CATCH_UP_TIMEOUT:?}"
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Calls `member add` at the leader, then starts the process. Returns the new member's index and the time when the
    /// successful call began. The member does not serve yet.
    pub async fn add_member(&mut self) -> anyhow::Result<(usize, Instant)> {
        let leader = self.leadership().await?.leader;
        let parent = self.parent.clone();
        let name = format!("m{}", self.started);
        let settings = self.settings.clone();
        // Making a volume takes seconds, in which the clients must go on.
        let layout = tokio::task::spawn_blocking(move || NodeLayout::prepare(&parent, name, &settings)).await??;
        let request = MemberAddRequest {
            peer_ur_ls: vec![layout.peer_url(&self.settings)],
            ..Default::default()
        };
        let began = self.change_members(leader, Rpc::MemberAdd, &request).await?;
        self.wait_until_all_list(self.nodes.len() + 1).await?;
        self.started += 1;
        let mut members: Vec<_> = self.nodes.iter().map(Node::initial_cluster_entry).collect();
        members.push(layout.initial_cluster_entry(&self.settings));
        let initial_cluster = InitialCluster {
            members: members.join(","),
            existing: true,
        };
        self.nodes
            .push(Node::spawn(&self.program, &self.settings, layout, initial_cluster)?);
        Ok((self.nodes.len() - 1, began))
    }

    /// Waits until each member lists `count` members. A new etcd exits if the member that it asks does not list it yet.
    async fn wait_until_all_list(&self, count: usize) -> anyhow::Result<()> {
        let began = Instant::now();
        let request = MemberListRequest { linearizable: false };
        for node in &self.nodes {
            let mut caller = Caller::connect(&node.endpoint()).await?;
            loop {
                let listed: MemberListResponse = caller.unary(Rpc::MemberList, &request).await?;
                if listed.members.len() == count {
                    break;
                }
                ensure!(
                    began.elapsed() < CATCH_UP_TIMEOUT,
                    "a member does not list the new one after {CATCH_UP_TIMEOUT:?}"
                );
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Removes the member `at` from the cluster, and deletes its data. The indexes of later members fall by one.
    pub async fn remove_member(&mut self, at: usize) -> anyhow::Result<()> {
        let leader = self.leadership().await?.leader;
        let header = self.nodes[at].status().await?.header;
        let request = MemberRemoveRequest {
            id: header.context("a status without a header")?.member_id,
        };
        self.change_members(leader, Rpc::MemberRemove, &request).await?;
        let mut node = self.nodes.remove(at);
        node.stop(Stop::Kill).await?;
        // Deleting gigabytes takes seconds, in which the clients must go on.
        tokio::task::spawn_blocking(move || drop(node)).await?;
        Ok(())
    }

    /// Returns the time when the successful call began.
    async fn change_members(&self, leader: usize, rpc: Rpc, request: &impl Message) -> anyhow::Result<Instant> {
        let mut caller = Caller::connect(&self.nodes[leader].endpoint()).await?;
        let first_attempt = Instant::now();
        loop {
            let began = Instant::now();
            match caller.unary_raw(rpc, frame(request)).await {
                Ok(_) => return Ok(began),
                // A new cluster refuses this until its members have been connected for 5 s.
                Err(CallError::Status { message, .. })
                    if message == UNHEALTHY && first_attempt.elapsed() < HEALTHY_TIMEOUT =>
                {
                    tokio::time::sleep(HEALTHY_PAUSE).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// The certificates of the client ports, if they use TLS.
    pub fn client_tls(&self) -> Option<&TlsMaterial> {
        self.settings.clients.as_ref()
    }

    /// Fails with the end of the member's log if a member has exited by itself.
    pub fn check_alive(&mut self) -> anyhow::Result<()> {
        self.nodes.iter_mut().try_for_each(Node::check_alive)
    }
}
