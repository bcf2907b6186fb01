//! `--initial-cluster-state=auto`: a member without data finds out whether it founds a cluster or joins one, with the
//! same command line at each start. It waits until it may do either, and says for what.
//!
//! * [`quorate_raft::founding`] — decides;
//! * [`sources`] — whom to ask, and who the founders are;
//! * [`said`] — what members answer each other on their peer ports;
//! * [`damaged`] — a member whose data can't be read waits until it is removed.

pub mod damaged;
pub mod said;
mod sources;

use std::time::{Duration, Instant};

use quorate_raft::founding::{self, Heard, List, Newcomer, Part, Row, Verdict, Word};
use quorate_types::{ClusterId, MemberId, Url};
use tracing::{info, warn};

use self::said::{Listed, Said, Table};
use self::sources::{Contact, Seeker, Sought};
use super::peers::{Failure, Reply};
use super::standing::{Lost, Stage, Standing};
use super::{Error, Sources};
use crate::config::Config;
use quorate_datadir::addresses::Addresses;
use quorate_datadir::{DataDir, Origin, Promise, Promised, Record};

/// Pause between two rounds of questions. It doubles up to the maximum, because founders usually start together.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// How long the others may take to answer. A member with data first asks its leader.
const PATIENCE: Duration = Duration::from_secs(4);

/// The reasons for waiting are logged again after this time, even if they are the same.
const REPEAT: Duration = Duration::from_secs(60);

/// Refuses settings with which this member could never start. Writes nothing.
pub fn check(config: &Config, sources: &Sources<'_>) -> Result<(), Error> {
    Seeker::new(config, sources).map(drop)
}

/// Blocks without limit.
pub fn decide(config: &Config, sources: &Sources<'_>, data_dir: &DataDir) -> Result<Record, Error> {
    let mut seeker = Seeker::new(config, sources)?;
    let mut written = data_dir.promise()?;
    let expected = config.expected_cluster;
    let expected = expected.or(written.as_ref().and_then(|promise| promise.belongs_to));
    let add = how_to_add(config);
    info!("this member has no data, and finds out whether it founds a cluster or joins one");
    let mut waiting = Waiting::default();
    loop {
        let mut sought = seeker.seek(expected.is_none());
        // The flag says that data exist elsewhere, so an empty cluster must not take their place.
        if config.force_new_cluster && sought.founders.take().is_some() {
            sought.missing = Some("with --force-new-cluster, a member without data founds no cluster".to_owned());
        }
        let mut promise = written.clone().unwrap_or_else(|| Promise {
            incarnation: rand::random(),
            list: None,
            belongs_to: None,
        });
        if expected.is_none() {
            promise_founders(config, &mut sought, &mut promise);
        }
        // The others may rely on the promise as soon as they know it. And their answers count only if they were asked
        // for after this directory had its number.
        if written.as_ref() != Some(&promise) {
            data_dir.write_promise(&promise)?;
            written = Some(promise.clone());
        }
        let own = Newcomer {
            incarnation: promise.incarnation,
            list: sought.founders.as_ref().map(|founders| List {
                cluster: founders.cluster_id,
                own: founders.member_id,
                founders: founders.members.iter().map(|member| member.id).collect(),
            }),
            expected: expected.map(|cluster| cluster.0),
            add: add.clone(),
        };
        (sources.say)(Some(match own.founds() {
            Some(list) => Said::promise(list.cluster, own.incarnation),
            None => Said::Waits,
        }));
        let asked = Instant::now();
        let (heard, told) = ask(config, sources, &sought.contacts);
        let is_confirmed = told.iter().any(Option::is_some);
        let record = |cluster, member, origin| Record {
            cluster: ClusterId(cluster),
            member: MemberId(member),
            incarnation: own.incarnation,
            log_made: false,
            origin,
            founded_with: Default::default(),
            history: Default::default(),
        };
        let decided = match (founding::decide(&own, &heard), sought.founders) {
            (Verdict::Found(founded_with), Some(founders)) => {
                let members = founders.membership().members;
                Record {
                    founded_with,
                    ..record(founders.cluster_id, founders.member_id, Origin::Founded(members))
                }
            }
            (Verdict::Join { heard: place, member }, _) => {
                let Table { cluster, members, .. } = told.into_iter().nth(place).flatten().unwrap_or_default();
                let members = members.iter().map(Listed::member).collect();
                record(cluster, member, Origin::Joined(members))
            }
            (Verdict::Wait(mut reasons), _) => {
                // With a quorum, it does not matter who the founders were.
                reasons.extend(sought.missing.filter(|_| !is_confirmed));
                if let Some(reasons) = waiting.news(&reasons) {
                    warn!(reasons, "waiting before this member founds or joins a cluster");
                }
                (sources.stands)(Standing {
                    stage: Stage::Waits,
                    cluster: expected,
                    member: None,
                    lost: founding::lost(&own, &heard).map(|lost| Lost {
                        cluster: ClusterId(lost.cluster),
                        member: MemberId(lost.member),
                        asked,
                    }),
                    reasons,
                });
                waiting.pause();
                continue;
            }
            (Verdict::Found(_), None) => unreachable!("a member without a list founds nothing"),
        };
        // From here on its data speaks for it.
        (sources.say)(None);
        (sources.stands)(Standing::starts(decided.cluster, decided.member));
        return Ok(decided);
    }
}

/// The command that adds this member to a cluster.
fn how_to_add(config: &Config) -> String {
    let urls: Vec<_> = config.initial_advertise_peer_urls.iter().map(Url::to_string).collect();
    format!("etcdctl member add {} --peer-urls={}", config.name, urls.join(","))
}

/// Keeps to the list of founders that this member has promised, unless the settings have changed. An answer of DNS may
/// change by itself, and others may have founded a cluster with the first one.
fn promise_founders(config: &Config, sought: &mut Sought, promise: &mut Promise) {
    let Some(founders) = &sought.founders else { return };
    let now = Promised {
        cluster_id: ClusterId(founders.cluster_id).to_string(),
        members: sought.members.clone(),
        source: sought.source.clone(),
    };
    match &promise.list {
        Some(before) if before.source == now.source && before.cluster_id != now.cluster_id => {
            sought.missing = Some(format!(
                "the founding members were {} before and are {} now; this member keeps to the first list, because others \
                 may have founded a cluster with it. If none has, remove {}",
                before.members,
                now.members,
                config.data_dir.join("member/promise.json").display()
            ));
            sought.founders = None;
        }
        _ => promise.list = Some(now),
    }
}

/// Asks all contacts at once. Of a contact with several URLs, the first answer counts.
fn ask(config: &Config, sources: &Sources<'_>, contacts: &[Contact]) -> (Vec<Heard>, Vec<Option<Table>>) {
    let urls: Vec<Url> = contacts
        .iter()
        .flat_map(|contact| contact.urls.iter().cloned())
        .collect();
    let mut said: Vec<Result<Said, String>> = vec![Err("no answer".to_owned()); contacts.len()];
    for (url, answer) in sources.peers.get(&urls, said::PATH, PATIENCE) {
        let answer = answer
            .map_err(in_words)
            .and_then(|reply: Reply| Said::parse(&reply.body));
        for (contact, said) in contacts.iter().zip(&mut said) {
            if contact.urls.contains(&url) && said.is_err() {
                said.clone_from(&answer);
            }
        }
    }
    let heard = contacts.iter().zip(&said).map(|(contact, said)| Heard {
        who: contact.name.clone(),
        founder: contact.founder,
        said: said
            .as_ref()
            .map(|said| word(config, sources, said))
            .map_err(Clone::clone),
    });
    let heard = heard.collect();
    let told = said.into_iter().map(|said| said.ok().and_then(Said::into_table));
    (heard, told.collect())
}

fn in_words(failure: Failure) -> String {
    match failure {
        Failure::Status(http::StatusCode::NOT_FOUND) => {
            "it does not know --initial-cluster-state=auto: upgrade it, or \
             start this member with --initial-cluster-state=existing after 'etcdctl member add'"
                .to_owned()
        }
        Failure::Status(http::StatusCode::SERVICE_UNAVAILABLE) => "it is starting".to_owned(),
        failure => failure.whole(),
    }
}

/// What an answer means for this member.
fn word(config: &Config, sources: &Sources<'_>, said: &Said) -> Word {
    match said {
        Said::Promise {
            cluster_id,
            incarnation,
        } => Word::Promise {
            cluster: cluster_id.0,
            incarnation: incarnation.0,
        },
        Said::Waits => Word::Waits,
        Said::Member {
            cluster_id,
            founded_with,
            members,
            removed: _,
        } => Word::Member(Part {
            cluster: cluster_id.0,
            founded_with: founded_with
                .iter()
                .map(|(id, incarnation)| (id.0, incarnation.0))
                .collect(),
            row: members.as_ref().map(|members| row(config, sources, members)),
        }),
    }
}

/// Finds this member in the table by its peer URLs.
fn row(config: &Config, sources: &Sources<'_>, members: &[Listed]) -> Row {
    let mut ours = config.initial_advertise_peer_urls.clone();
    ours.sort();
    let is_ours = |member: &&Listed| {
        let urls: Result<Vec<_>, _> = member.peer_urls.iter().map(|url| Url::parse(url)).collect();
        urls.is_ok_and(|mut urls| {
            urls.sort();
            Addresses::new(sources.resolve, Duration::ZERO)
                .same(&ours, &urls)
                .is_ok()
        })
    };
    match members.iter().find(is_ours) {
        None => Row::Missing,
        Some(member) => Row::Listed {
            member: member.id.0,
            incarnation: member.incarnation.map(|incarnation| incarnation.0),
        },
    }
}

/// What was logged about the wait, and how long the last pause was.
#[derive(Default)]
struct Waiting {
    told: Option<(String, Instant)>,
    paused: Duration,
}

impl Waiting {
    fn pause(&mut self) {
        self.paused = (self.paused * 2).clamp(PAUSE_MIN, PAUSE_MAX);
        std::thread::sleep(self.paused);
    }

    /// The reasons in one text, if it is time to log them.
    fn news(&mut self, reasons: &[String]) -> Option<String> {
        let reasons = reasons.join("; ");
        let is_known = |(told, at): &(String, Instant)| *told == reasons && at.elapsed() < REPEAT;
        if self.told.as_ref().is_some_and(is_known) {
            return None;
        }
        self.told = Some((reasons.clone(), Instant::now()));
        Some(reasons)
    }
}

#[cfg(test)]
mod tests;
