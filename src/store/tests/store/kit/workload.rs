//! Everything that a store shows, to compare two stores, and a generator for stores that are worth comparing.

use std::fmt::Debug;

use bytes::Bytes;
use quorate_store::backend::{self, Applied};
use quorate_store::command::{Command, Commands, Outcome, Principal};
use quorate_store::{Applier, ApplyEnd, Options, Origin, Store};
use quorate_types::proto::etcdserverpb::{self as pb};
use quorate_types::proto::quorate as wire;
use quorate_types::proto::quorate::auth_write::Change;
use quorate_types::{KeyRange, LeaseId, MemberId, Revision};

use quorate_store::testing::Rng;

pub fn options() -> Options {
    Options {
        backend: backend::Options {
            reserve_bytes: 0,
            commit_interval: std::time::Duration::from_secs(3600),
            commit_bytes: 64 << 10,
            cache_bytes: 1 << 20,
            ..backend::Options::default()
        },
        value_cache_bytes: 16 << 10,
        background_compaction: false,
        ..Options::default()
    }
}

pub fn everything(revision: i64) -> pb::RangeRequest {
    pb::RangeRequest {
        key: Bytes::from_static(b"\0"),
        range_end: Bytes::from_static(b"\0"),
        revision,
        ..Default::default()
    }
}

/// The responses to all possible reads of a store, as text.
#[derive(Clone, PartialEq, Eq)]
pub struct StoreDump(Vec<String>);

impl Debug for StoreDump {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:#?}", self.0)
    }
}

pub fn dump(store: &Store) -> StoreDump {
    let mut all = Vec::new();
    let mut note = |what: &str, value: &dyn Debug| all.push(format!("{what}: {value:?}"));
    let revision = store.revision().0;
    let compacted = store.compacted();
    note("revision", &revision);
    note("compacted", &compacted);
    note("applied", &store.applied_index());
    note("live keys", &store.live_keys());
    for at in compacted.max(1)..=revision {
        // The hash of the compacted revision is known only to a store that compacted it itself, not to one that
        // installed a snapshot later.
        if at > compacted {
            note("hash", &(at, store.hash_kv(at).unwrap().hash));
        }
        if at % 8 == 0 || at == revision {
            note(
                "range",
                &(at, store.range(&everything(at)).unwrap().into_kvs().unwrap()),
            );
        }
    }
    let from = Revision(compacted.max(1));
    let history = store.history(&KeyRange::all(), from, usize::MAX, usize::MAX).unwrap();
    note("history", &(history.through, history.batches));
    for lease in store.leases() {
        note("lease", &(lease, store.lease_keys(lease.id)));
    }
    note("no lease", &store.lease(LeaseId(99)));
    note("members", &store.members());
    note("cluster", &store.cluster_id());
    for id in 0..20 {
        note("removed", &store.is_removed(MemberId(id)));
        note("incarnation", &store.incarnation(MemberId(id)));
        note("origin", &store.origin(id));
        note("member level", &store.member_level(MemberId(id)));
    }
    note("alarms", &store.alarms());
    note("level", &store.level());
    note("users", &(store.auth_revision(), store.v2_users_version()));
    store.auth(|auth| {
        note("auth", &auth);
        note("token key", &auth.token_key());
        for name in auth.users() {
            note("user", &(auth.user(&name), auth.user_permissions(name.as_bytes())));
        }
        note("v2 users", &auth.v2.below("").collect::<Vec<_>>());
    });
    let (index, clock) = store.v2(|tree| (tree.index(), tree.clock()));
    note(
        "v2",
        &(index, clock, store.v2(|tree| tree.history().checksum_at(index))),
    );
    for path in ["/", "/_c"] {
        let mut keys = String::new();
        if let Ok(mut listing) = store.v2(|tree| tree.get(path.as_bytes(), true, 0)) {
            listing.write(&mut keys, usize::MAX, &|end| end.to_string()).unwrap();
        }
        note("v2 keys", &keys);
    }
    StoreDump(all)
}

/// Generates a log with commands of all kinds: history, deletions, leases, members, alarms, compaction. Some values are
/// long.
pub struct Workload {
    pub rng: Rng,
    pub index: u64,
}

impl Workload {
    pub fn new(seed: u64) -> Self {
        Self {
            rng: Rng(seed),
            index: 0,
        }
    }

    pub fn found(&mut self, applier: &mut Applier, cluster_id: u64) {
        let members = (1..4).map(|id| member(id, "one")).collect();
        self.apply(
            applier,
            Command::ClusterInit(wire::ClusterInit {
                cluster_id,
                members,
                ..Default::default()
            }),
        );
        self.index += 1;
        let at = self.at();
        applier
            .apply_empty(at, Some(Bytes::from(format!("voters of {cluster_id}"))))
            .unwrap();
    }

    fn at(&self) -> Applied {
        Applied {
            index: self.index,
            term: 1 + self.index / 50,
        }
    }

    /// Applies a command that a member has given.
    pub fn apply(&mut self, applier: &mut Applier, command: Command) -> Vec<Outcome> {
        self.index += 1;
        let origin = Origin {
            member: 1 + self.index % 3,
            boot: 1 + self.index / 100,
            sequence: self.index,
        };
        let mut outcomes = Vec::new();
        let time = self.index as i64 * 500;
        let mut commands = Commands::default();
        commands.push(Principal::Member, command);
        let end = applier.apply_at(Some(time), self.at(), origin, true, commands, &mut outcomes);
        match end.unwrap() {
            ApplyEnd::Done => {}
            ApplyEnd::LacksValues(missing) => applier.read_values(missing, &mut outcomes).unwrap(),
            ApplyEnd::Skipped => panic!("entry {} was skipped", self.index),
        }
        outcomes
    }

    pub fn step(&mut self, store: &Store, applier: &mut Applier) -> Vec<Outcome> {
        let rng = &mut self.rng;
        let key = |rng: &mut Rng| Bytes::from(format!("key/{:03}", rng.below(60)));
        let command = match rng.below(22) {
            0 => Command::DeleteRange(pb::DeleteRangeRequest {
                key: key(rng),
                range_end: key(rng),
                prev_kv: false,
            }),
            1 => Command::LeaseGrant(wire::LeaseGrant {
                id: 1 + rng.below(8) as i64,
                ttl_secs: 60,
            }),
            2 => Command::LeaseRevoke(wire::LeaseRevoke {
                id: 1 + rng.below(8) as i64,
                expired_in_term: 0,
            }),
            3 => Command::LeaseCheckpoint(wire::LeaseCheckpoint {
                // mostly the present term
                term: 1 + (self.index + 1) / 50 - rng.below(4) / 3,
                remainders: vec![wire::LeaseRemainder {
                    id: 1 + rng.below(8) as i64,
                    remaining_secs: 9,
                }],
            }),
            4 => {
                let id = 4 + rng.below(10);
                match rng.below(4) {
                    0 => Command::MemberUpdate(wire::MemberUpdate {
                        id,
                        peer_urls: vec![format!("http://three:{id}")],
                    }),
                    1 => Command::MemberPublish(wire::MemberPublish {
                        id,
                        name: format!("m{id}"),
                        client_urls: vec![format!("http://client:{id}")],
                        incarnation: rng.below(2),
                        level: id as u32,
                    }),
                    2 => Command::MemberPromote(wire::MemberPromote { id, strict: false }),
                    _ => Command::MemberAdd(wire::MemberAdd {
                        id,
                        peer_urls: vec![format!("http://two:{id}")],
                        is_learner: rng.chance(50),
                        max_learners: 3,
                        strict: false,
                    }),
                }
            }
            5 => Command::MemberRemove(wire::MemberRemove {
                id: 4 + rng.below(10),
                strict: rng.chance(50),
            }),
            6 => Command::Compact(pb::CompactionRequest {
                revision: store.revision().0 - 20,
                physical: false,
            }),
            7 => Command::LevelRaise(wire::LevelRaise {
                level: rng.below(6) as u32,
            }),
            8..=11 => {
                let mut write = v2_write(rng);
                write.users_version = store.v2_users_version();
                Command::V2Write(write)
            }
            12..=13 => Command::AuthWrite(wire::AuthWrite {
                change: Some(auth_change(rng, store.auth(|auth| auth.v2.version()))),
            }),
            _ => {
                let len = if rng.chance(5) { 20_000 } else { rng.below(300) };
                Command::Put(pb::PutRequest {
                    key: key(rng),
                    value: vec![rng.below(256) as u8; len as usize].into(),
                    lease: if rng.chance(20) { 1 + rng.below(8) as i64 } else { 0 },
                    ..Default::default()
                })
            }
        };
        let outcomes = self.apply(applier, command);
        if self.rng.chance(30) {
            applier.compact_step(10).unwrap();
        }
        outcomes
    }

    /// Applies `count` steps, then raises alarms, which forbid writes.
    pub fn steps(&mut self, count: usize, store: &Store, applier: &mut Applier) {
        self.alarms(applier, false);
        for _ in 0..count {
            self.step(store, applier);
        }
        self.alarms(applier, true);
    }

    pub fn alarms(&mut self, applier: &mut Applier, active: bool) {
        for (member_id, alarm) in [(1, 1), (2, 1), (2, 2)] {
            let set = wire::AlarmSet {
                member_id,
                alarm,
                active,
                is_automatic: None,
            };
            self.apply(applier, Command::AlarmSet(set));
        }
    }
}

fn v2_write(rng: &mut Rng) -> wire::V2Write {
    let name = |rng: &mut Rng| format!("/{}", ["a", "a-b", "b", "_c"][rng.below(4) as usize]);
    let depth = 1 + rng.below(3);
    wire::V2Write {
        // One number more than there are kinds: unknown ones count as the first.
        kind: rng.below(8) as i32,
        path: (0..depth).map(|_| name(rng)).collect::<String>().into(),
        value: vec![b'v'; rng.below(100) as usize].into(),
        dir: rng.chance(20),
        recursive: rng.chance(50),
        ttl_secs: rng.chance(50).then(|| rng.below(30)),
        refresh: rng.chance(10),
        ..Default::default()
    }
}

fn auth_change(rng: &mut Rng, version: u64) -> Change {
    let name = ["root", "a", "b"][rng.below(3) as usize].to_owned();
    let role = ["root", "r"][rng.below(2) as usize].to_owned();
    match rng.below(12) {
        0 => Change::UserDelete(wire::AuthUserDelete { name }),
        1 => Change::UserPassword(wire::AuthUserPassword {
            name,
            password: "changed".into(),
        }),
        2 | 3 => Change::UserGrant(wire::AuthUserRole { name, role }),
        4 => Change::UserRevoke(wire::AuthUserRole { name, role }),
        5 => Change::RoleAdd(wire::AuthRoleAdd { name: role }),
        6 => Change::RoleGrant(wire::AuthRolePermission {
            role,
            permission: rng.below(3) as i32,
            key: "key/0".into(),
            range_end: "key/1".into(),
        }),
        7 => Change::Enable(wire::AuthEnable {
            token_key: rng.below(100).to_string().into(),
        }),
        8 => Change::Disable(wire::AuthDisable {}),
        9 => Change::V2Users(wire::V2UsersWrite {
            version: version - rng.below(2).min(version),
            records: vec![wire::V2UsersRecord {
                name: "enabled".to_owned(),
                value: rng.chance(80).then(|| rng.chance(50).to_string().into()),
            }],
        }),
        _ => Change::UserAdd(wire::AuthUserAdd {
            name,
            password: "a hash".into(),
            no_password: rng.chance(20),
        }),
    }
}

fn member(id: u64, host: &str) -> pb::Member {
    pb::Member {
        id,
        name: format!("m{id}"),
        peer_ur_ls: vec![format!("http://{host}:{id}")],
        ..Default::default()
    }
}
