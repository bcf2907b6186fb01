//! `member` and `cluster-health`.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, Subcommand};
use http::Method;
use serde_json::{Value, json};

use super::connect;
use super::{NOT_HEALTHY, SERVER_ERROR, Session, bad_args, text};
use crate::common::{CommandResult, Failure};
use quorate_client::v2::{Body, Client, Error, Member as MemberInfo, read};

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Subcommand)]
pub enum Member {
    /// List the members
    List { words: Vec<OsString> },
    /// Add a member before it starts
    Add {
        #[arg(value_name = "NAME PEER_URL")]
        words: Vec<OsString>,
    },
    /// Remove a member for good
    Remove {
        #[arg(value_name = "ID")]
        words: Vec<OsString>,
    },
    /// Change the peer URLs of a member
    Update {
        #[arg(value_name = "ID PEER_URLS")]
        words: Vec<OsString>,
    },
}

#[derive(Debug, Args)]
pub struct Health {
    /// Check again every 10 seconds
    #[arg(short, long)]
    forever: bool,
}

impl Member {
    pub async fn run(self, session: Session<'_>) -> CommandResult {
        match self {
            Self::List { words } => match &words[..] {
                [] => list(session).await,
                _ => Err(bad_args("No arguments accepted")),
            },
            Self::Add { words } => match &words[..] {
                [name, url] => add(session, text(name)?, text(url)?).await,
                _ => Err(bad_args("Provide a name and a single member peerURL")),
            },
            Self::Remove { words } => match &words[..] {
                [id] => remove(session, text(id)?).await,
                _ => Err(bad_args("Provide a single member ID")),
            },
            Self::Update { words } => match &words[..] {
                [id, urls] => update(session, text(id)?, text(urls)?).await,
                _ => Err(bad_args(
                    "Provide an ID and a list of comma separated peerURL (0xabcd http://example.com,http://example1.com)",
                )),
            },
        }
    }
}

async fn leader(client: &Client) -> Result<MemberInfo, Error> {
    read(&client.send(Method::GET, "/v2/members/leader", Body::None).await?)
}

async fn list(mut session: Session<'_>) -> CommandResult {
    let client = session.client().await?;
    let members = client.members().await.map_err(Failure::plain)?;
    let leader = leader(&client).await;
    let leader = leader.map_err(|error| bad_args(format!("Failed to get leader:  {error}")))?;
    for MemberInfo {
        id,
        name,
        peer_urls,
        client_urls,
    } in members
    {
        let peers = peer_urls.join(",");
        let clients = client_urls.join(",");
        let leads = id == leader.id;
        if name.is_empty() {
            writeln!(session.out, "{id}[unstarted]: peerURLs={peers}")?
        } else {
            writeln!(
                session.out,
                "{id}: name={name} peerURLs={peers} clientURLs={clients} isLeader={leads}"
            )?
        }
    }
    Ok(())
}

async fn add(mut session: Session<'_>, name: String, url: String) -> CommandResult {
    let client = session.client().await?;
    let body = Body::Json(json!({ "peerURLs": [url] }));
    let added = client.send(Method::POST, "/v2/members", body).await;
    let added: MemberInfo = added.and_then(|response| read(&response)).map_err(Failure::plain)?;
    writeln!(session.out, "Added member named {name} with ID {} to cluster", added.id)?;
    let members = client.members().await.map_err(Failure::plain)?;
    let pairs = members.iter().flat_map(|member| {
        let name = if member.id == added.id { &name } else { &member.name };
        member.peer_urls.iter().map(move |url| format!("{name}={url}"))
    });
    let pairs: Vec<_> = pairs.collect();
    Ok(writeln!(
        session.out,
        "\nETCD_NAME={name:?}\nETCD_INITIAL_CLUSTER={:?}\nETCD_INITIAL_CLUSTER_STATE=\"existing\"",
        pairs.join(",")
    )?)
}

async fn remove(mut session: Session<'_>, id: String) -> CommandResult {
    let client = session.client().await?;
    let members = client.members().await;
    let members =
        members.map_err(|error| bad_args(format!("Error while verifying ID against known members: {error}")))?;
    if let Some(member) = members.iter().find(|member| member.name == id) {
        writeln!(
            session.err,
            "Found a member named {id}; if this is correct, please use its ID, eg:\n\tetcdctl member remove {}\n",
            member.id
        )?;
    }
    if !members.iter().any(|member| member.id == id) {
        let text = format!("Couldn't find a member in the cluster with an ID of {id}.");
        return Err(bad_args(text));
    }
    let removed = client
        .send(Method::DELETE, &format!("/v2/members/{id}"), Body::None)
        .await;
    removed.map_err(|error| bad_args(format!("Received an error trying to remove member {id}: {error}")))?;
    Ok(writeln!(session.out, "Removed member {id} from cluster")?)
}

async fn update(mut session: Session<'_>, id: String, urls: String) -> CommandResult {
    let client = session.client().await?;
    let urls: Vec<_> = quorate_types::list::items(&urls).collect();
    let body = Body::Json(json!({ "peerURLs": urls }));
    let updated = client.send(Method::PUT, &format!("/v2/members/{id}"), body).await;
    updated.map_err(Failure::plain)?;
    Ok(writeln!(session.out, "Updated member with ID {id} in cluster")?)
}

impl Health {
    pub async fn run(self, session: Session<'_>) -> CommandResult {
        let Session { global, out, err } = session;
        let client = connect::with_v2_flags(global, err).await?;
        connect::log_endpoints(&client);
        let members = match client.members().await {
            Ok(members) => members,
            Err(error) => {
                writeln!(out, "cluster may be unhealthy: failed to list members")?;
                let failure = Failure::from(error);
                return Err(Failure::new(SERVER_ERROR, failure.text));
            }
        };
        loop {
            let mut healthy = 0;
            for member in &members {
                let (lines, is_healthy) = check(&client, member).await;
                out.write_all(lines.as_bytes())?;
                healthy += usize::from(is_healthy);
            }
            let state = match healthy {
                healthy if healthy == members.len() => "healthy",
                0 => "unavailable",
                _ => "degraded",
            };
            writeln!(out, "cluster is {state}")?;
            if !self.forever {
                return match state {
                    "healthy" => Ok(()),
                    _ => Err(Failure::new(NOT_HEALTHY, "")),
                };
            }
            writeln!(out, "\nnext check after 10 second...\n")?;
            out.flush()?;
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

/// The report on a member, and whether it is healthy.
async fn check(client: &Client, member: &MemberInfo) -> (String, bool) {
    let MemberInfo { id, client_urls, .. } = member;
    if client_urls.is_empty() {
        let line = format!("member {id} is unreachable: no available published client urls\n");
        return (line, false);
    }
    let mut lines = String::new();
    for url in client_urls {
        let health = client.health(url).await;
        let health = health.and_then(|body| serde_json::from_slice::<Value>(&body).map_err(|error| error.to_string()));
        match health {
            Err(why) => lines += &format!("failed to check the health of member {id} on {url}: {why}\n"),
            Ok(health) => {
                let is_healthy = health["health"] == "true" || health["health"] == true;
                let state = if is_healthy { "healthy" } else { "unhealthy" };
                lines += &format!("member {id} is {state}: got {state} result from {url}\n");
                return (lines, is_healthy);
            }
        }
    }
    let urls = client_urls.join(" ");
    (
        lines + &format!("member {id} is unreachable: [{urls}] are all unreachable\n"),
        false,
    )
}
