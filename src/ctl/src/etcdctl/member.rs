//! `member`: lists and changes the members of the cluster.

use std::ffi::OsString;

use clap::Subcommand;
use quorate_types::proto::etcdserverpb::*;
use quorate_types::{Url, list};

use super::kv::is_serializable;
use super::output::{Format, Show, Text, quoted};
use super::{Session, Surplus, one, text};
use crate::common::json::{Object, array, text as quoted_text};
use crate::common::{CommandResult, Dialect, FAILED, Failure};

/// A member as the cluster lists it.
type MemberInfo = quorate_types::proto::etcdserverpb::Member;

#[derive(Debug, Subcommand)]
pub enum Member {
    /// List the members
    List {
        /// l: ask the quorum; s: read what one member has
        #[arg(long, default_value = "l")]
        consistency: String,
        #[command(flatten)]
        _surplus: Surplus,
    },
    /// Add a member before it starts
    Add {
        name: Vec<OsString>,
        /// Where the others will reach it
        #[arg(long, default_value = "")]
        peer_urls: String,
        /// Give it no vote yet
        #[arg(long)]
        learner: bool,
    },
    /// Remove a member for good
    Remove {
        /// The member's hexadecimal ID. quoratectl also takes its name
        #[arg(value_name = "MEMBER")]
        id: Vec<OsString>,
    },
    /// Change the peer URLs of a member
    Update {
        /// The member's hexadecimal ID. quoratectl also takes its name
        #[arg(value_name = "MEMBER")]
        id: Vec<OsString>,
        #[arg(long, default_value = "")]
        peer_urls: String,
    },
    /// Give a learner a vote
    Promote {
        /// The member's hexadecimal ID. quoratectl also takes its name
        #[arg(value_name = "MEMBER")]
        id: Vec<OsString>,
    },
}

/// Reads the hexadecimal id of a member. The error is Go's.
pub fn id(word: &str) -> Result<u64, String> {
    let wrong = |why| format!("strconv.ParseUint: parsing {word:?}: {why}");
    if word.is_empty() || !word.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Err(wrong("invalid syntax"));
    }
    u64::from_str_radix(word, 16).map_err(|_| wrong("value out of range"))
}

/// Finds a member by its ID or its name.
pub async fn resolve(session: &Session<'_>, word: &str) -> Result<u64, Failure> {
    // The local list will do, because the cluster refuses the ID of a member that was removed since.
    let listed = session.send(MemberListRequest { linearizable: false }).await?;
    find(&listed.members, word).map_err(Failure::args)
}

/// A name such as `db1` is a hexadecimal number, too. It counts as an ID if a member has that ID, or none has that
/// name.
fn find(members: &[MemberInfo], word: &str) -> Result<u64, String> {
    let started = || members.iter().filter(|member| !member.name.is_empty());
    let named: Vec<_> = started().filter(|member| member.name == word).collect();
    match (id(word), &named[..]) {
        (Ok(id), _) if named.is_empty() || members.iter().any(|member| member.id == id) => Ok(id),
        (_, [member]) => Ok(member.id),
        (_, []) => {
            let mut names: Vec<_> = started().map(|member| member.name.as_str()).collect();
            names.sort_unstable();
            Err(format!(
                "no member has the name or ID {word:?}; the names are {}",
                names.join(", ")
            ))
        }
        (_, several) => {
            let ids: Vec<_> = several.iter().map(|member| format!("{:x}", member.id)).collect();
            Err(format!(
                "several members have the name {word:?}: give one of the IDs {}",
                ids.join(", ")
            ))
        }
    }
}

async fn member_id(session: &Session<'_>, words: &[OsString]) -> Result<u64, Failure> {
    let word = one(words, "member ID is not provided")?;
    if session.dialect == Dialect::Quoratectl {
        return resolve(session, &word).await;
    }
    id(&word).map_err(|error| Failure::args(format!("bad member ID arg ({error}), expecting ID in Hex")))
}

fn urls(text: &str) -> Result<Vec<String>, Failure> {
    let urls: Vec<_> = list::items(text).map(str::to_owned).collect();
    if urls.is_empty() {
        return Err(Failure::args("member peer urls not provided"));
    }
    for url in &urls {
        Url::parse(url).map_err(|error| Failure::new(FAILED, error))?;
    }
    Ok(urls)
}

impl Member {
    pub async fn run(self, mut session: Session<'_>) -> CommandResult {
        let cluster = |header: Option<ResponseHeader>| header.unwrap_or_default().cluster_id;
        match self {
            Self::List { consistency, .. } => {
                let linearizable = !is_serializable(&consistency)?;
                let response = session.send(MemberListRequest { linearizable }).await?;
                if session.printer.format == Format::Protobuf {
                    return session.printer.show(&response, session.out);
                }
                let heads = ["ID", "Status", "Name", "Peer Addrs", "Client Addrs", "Is Learner"];
                let rows = response.members.iter().map(row).collect();
                session.printer.show_list(&response, Some((&heads, rows)), session.out)
            }
            Self::Add {
                name,
                peer_urls,
                learner,
            } => add(session, &name, &peer_urls, learner).await,
            Self::Remove { id } => {
                let id = member_id(&session, &id).await?;
                let response = session.send(MemberRemoveRequest { id }).await?;
                let line = format!("Member {id:16x} removed from cluster {:16x}", cluster(response.header));
                session.print_result(&line, &response)
            }
            Self::Update { id, peer_urls } => {
                let id = member_id(&session, &id).await?;
                let peer_ur_ls = urls(&peer_urls)?;
                let response = session.send(MemberUpdateRequest { id, peer_ur_ls }).await?;
                let line = format!("Member {id:16x} updated in cluster {:16x}", cluster(response.header));
                session.print_result(&line, &response)
            }
            Self::Promote { id } => {
                let id = member_id(&session, &id).await?;
                let response = session.send(MemberPromoteRequest { id }).await?;
                let line = format!("Member {id:16x} promoted in cluster {:16x}", cluster(response.header));
                session.print_result(&line, &response)
            }
        }
    }
}

/// Also shows the settings with which the new member has to start.
async fn add(mut session: Session<'_>, words: &[OsString], peer_urls: &str, learner: bool) -> CommandResult {
    let name = match words {
        [] => return Err(Failure::args("member name not provided")),
        [name] => text(name),
        words => {
            let urls = words
                .iter()
                .map(|word| text(word))
                .filter(|word| word.to_lowercase().starts_with("http"));
            let meant: String = urls.map(|url| format!(", did you mean --peer-urls={url}")).collect();
            return Err(Failure::args(format!("too many arguments{meant}")));
        }
    };
    let listed = urls(peer_urls)?;
    let peer_urls = listed.join(",");
    let request = MemberAddRequest {
        peer_ur_ls: listed,
        is_learner: learner,
    };
    let response = session.send(request).await?;
    let added = response.member.clone().unwrap_or_default();
    let role = if added.is_learner { " as learner" } else { "" };
    let cluster = response.header.unwrap_or_default().cluster_id;
    session.print_result(
        &format!("Member {:16x} added{role} to cluster {cluster:16x}", added.id),
        &response,
    )?;
    if session.printer.format != Format::Simple {
        return Ok(());
    }
    let members = response.members.iter().flat_map(|member| {
        let name = if member.id == added.id { &name } else { &member.name };
        member.peer_ur_ls.iter().map(move |url| format!("{name}={url}"))
    });
    let members: Vec<_> = members.collect();
    writeln!(session.out, "\nETCD_NAME={name:?}")?;
    writeln!(session.out, "ETCD_INITIAL_CLUSTER={:?}", members.join(","))?;
    writeln!(session.out, "ETCD_INITIAL_ADVERTISE_PEER_URLS={peer_urls:?}")?;
    Ok(writeln!(session.out, "ETCD_INITIAL_CLUSTER_STATE=\"existing\"")?)
}

fn row(member: &MemberInfo) -> Vec<String> {
    let state = if member.name.is_empty() { "unstarted" } else { "started" };
    vec![
        format!("{:x}", member.id),
        state.to_owned(),
        member.name.clone(),
        member.peer_ur_ls.join(","),
        member.client_ur_ls.join(","),
        member.is_learner.to_string(),
    ]
}

fn member(member: &MemberInfo, hex: bool) -> String {
    let object = if hex {
        Object::default().raw("ID", format_args!("\"{:x}\"", member.id))
    } else {
        Object::default().number("ID", member.id)
    };
    object
        .text("name", &member.name)
        .list("peerURLs", member.peer_ur_ls.iter().map(|url| quoted_text(url)))
        .list("clientURLs", member.client_ur_ls.iter().map(|url| quoted_text(url)))
        .flag("isLearner", member.is_learner)
        .end()
}

/// With `--hex`, ids are texts, and nothing is left out.
fn members(header: Option<ResponseHeader>, added: Option<&MemberInfo>, all: &[MemberInfo], hex: bool) -> String {
    let added = added.map(|added| member(added, hex));
    let all = all.iter().map(|info| member(info, hex));
    if !hex {
        return Object::default()
            .header(header)
            .optional("member", added)
            .list("members", all)
            .end();
    }
    let header = header.unwrap_or_default();
    let header = Object::default()
        .raw("cluster_id", format_args!("\"{:x}\"", header.cluster_id))
        .raw("member_id", format_args!("\"{:x}\"", header.member_id))
        .number("revision", header.revision)
        .number("raft_term", header.raft_term);
    let object = Object::default().raw("header", header.end()).optional("member", added);
    object.raw("members", array(all)).end()
}

impl Show for MemberListResponse {
    fn simple(&self, text: &mut Text) {
        self.members.iter().for_each(|member| text.line(row(member).join(", ")));
    }

    fn fields(&self, text: &mut Text) -> bool {
        text.header(self.header);
        for member in &self.members {
            text.id("ID", member.id);
            text.field("Name", quoted(member.name.as_bytes()));
            for url in &member.peer_ur_ls {
                text.field("PeerURL", quoted(url.as_bytes()));
            }
            for url in &member.client_ur_ls {
                text.field("ClientURL", quoted(url.as_bytes()));
            }
            text.field("IsLearner", member.is_learner);
            text.line("");
        }
        true
    }

    fn json(&self, hex: bool) -> String {
        members(self.header, None, &self.members, hex)
    }
}

/// Responses whose simple form is a line about the request.
macro_rules! changes_of_members {
    ($($response:ty: $added:expr,)*) => { $(
        impl Show for $response {
            fn json(&self, hex: bool) -> String {
                let added: fn(&$response) -> Option<&MemberInfo> = $added;
                members(self.header, added(self), &self.members, hex)
            }
        }
    )* };
}

changes_of_members! {
    MemberAddResponse: |response| response.member.as_ref(),
    MemberRemoveResponse: |_| None,
    MemberUpdateResponse: |_| None,
    MemberPromoteResponse: |_| None,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_never_selects_a_member_by_guess() {
        let members = [(1, "db1"), (2, "1"), (3, "twin"), (4, "twin"), (5, "")];
        let members = members.map(|(id, name)| MemberInfo {
            id,
            name: name.to_owned(),
            ..Default::default()
        });
        for (word, id) in [("db1", 1), ("1", 1), ("5", 5), ("db2", 0xdb2)] {
            assert_eq!(find(&members, word), Ok(id), "{word}");
        }
        assert!(find(&members, "twin").unwrap_err().ends_with("IDs 3, 4"));
        assert!(find(&members, "").is_err() && find(&members, "twi").is_err());
    }
}
