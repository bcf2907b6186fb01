//! The features of `--feature-gates`: those of etcd 3.6 and 3.7, and those announced for later releases.

use std::collections::BTreeMap;

use quorate_runtime::logging::{Level, Record};
use quorate_types::go;

pub const COMPACT_HASH_CHECK: &str = "CompactHashCheck";
pub const INITIAL_CORRUPT_CHECK: &str = "InitialCorruptCheck";
pub const STOP_GRPC_SERVICE_ON_DEFRAG: &str = "StopGRPCServiceOnDefrag";
pub const SET_MEMBER_LOCAL_ADDR: &str = "SetMemberLocalAddr";
/// The remaining time of leases is always replicated durably, so this gate has no effect.
pub(super) const LEASE_CHECKPOINT: &str = "LeaseCheckpoint";
pub(super) const LEASE_CHECKPOINT_PERSIST: &str = "LeaseCheckpointPersist";
pub(super) const TXN_SHARED_BUFFER: &str = "TxnModeWriteWithSharedBuffer";
const FAST_LEASE_KEEP_ALIVE: &str = "FastLeaseKeepAlive";
const PRIORITY_REQUEST: &str = "PriorityRequest";

/// Gates that change nothing here, with the reason.
const WITHOUT_EFFECT: [(&str, &str); 3] = [
    (
        FAST_LEASE_KEEP_ALIVE,
        "a lease renewal waits for committed entries only where that matters",
    ),
    (
        PRIORITY_REQUEST,
        "the limits for waiting requests are based on memory and have no such switch",
    ),
    (TXN_SHARED_BUFFER, "transactions have no read buffer to copy or share"),
];

/// Gates that etcd has announced, with the reason why they change nothing here. A manifest for a newer etcd must not
/// stop a member. They are not in [`GATES`], because their stage and default may still change.
const ANNOUNCED: [(&str, &str); 1] = [("NonBlockingDefrag", "a member always serves while it is defragmented")];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gate {
    pub name: &'static str,
    /// The stage in etcd's metric.
    pub stage: &'static str,
    /// Whether the feature is on by default.
    pub default: bool,
}

const fn gate(name: &'static str, stage: &'static str, default: bool) -> Gate {
    Gate { name, stage, default }
}

const GATES: [Gate; 11] = [
    gate("AllAlpha", "ALPHA", false),
    gate("AllBeta", "BETA", false),
    // Off in etcd. Here it costs nothing, because every compaction computes its hash anyway.
    gate(COMPACT_HASH_CHECK, "ALPHA", true),
    gate(FAST_LEASE_KEEP_ALIVE, "BETA", true),
    gate(INITIAL_CORRUPT_CHECK, "ALPHA", false),
    gate(LEASE_CHECKPOINT, "ALPHA", false),
    gate(LEASE_CHECKPOINT_PERSIST, "ALPHA", false),
    gate(PRIORITY_REQUEST, "ALPHA", false),
    gate(SET_MEMBER_LOCAL_ADDR, "ALPHA", false),
    gate(STOP_GRPC_SERVICE_ON_DEFRAG, "ALPHA", false),
    gate(TXN_SHARED_BUFFER, "BETA", true),
];

/// The gates that were set explicitly.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Gates(BTreeMap<&'static str, bool>);

impl Gates {
    /// Parses `A=true,B=false`. If a gate is named twice, the last value counts.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut explicit = BTreeMap::new();
        for item in quorate_types::list::items(text) {
            let (name, state) = item
                .split_once('=')
                .ok_or_else(|| format!("missing bool value for {item}"))?;
            let name = name.trim();
            let state = state.trim();
            let on = go::parse_bool(state).ok_or_else(|| {
                format!("invalid value of {name}={state}, err: strconv.ParseBool: parsing {state:?}: invalid syntax")
            })?;
            let mut names = GATES
                .iter()
                .map(|gate| gate.name)
                .chain(ANNOUNCED.map(|(name, _)| name));
            let known = names.find(|known| *known == name);
            let known = known.ok_or_else(|| format!("unrecognized feature gate: {name}"))?;
            explicit.insert(known, on);
        }
        Ok(Self(explicit))
    }

    pub(super) fn extend(&mut self, later: Self) {
        self.0.extend(later.0);
    }

    /// One warning for each gate that was switched and has no effect, and for each announced gate that is named.
    pub(super) fn without_effect(&self) -> impl Iterator<Item = Record> {
        let switched = self.all().filter(|(gate, on)| *on != gate.default);
        let idle = switched.filter_map(|(gate, on)| {
            let (name, reason) = WITHOUT_EFFECT.into_iter().find(|(name, _)| *name == gate.name)?;
            Some((name, on, reason))
        });
        let announced = ANNOUNCED
            .into_iter()
            .filter_map(|(name, reason)| Some((name, *self.0.get(name)?, reason)));
        idle.chain(announced).map(|(name, on, reason)| {
            Record::new(Level::Warn, "feature gate has no effect and is ignored")
                .field("feature-gate", format!("{name}={on}"))
                .field("reason", reason)
        })
    }

    /// Refuses gates that contradict each other.
    pub(super) fn check(&self) -> Result<(), String> {
        if self.is_on(LEASE_CHECKPOINT_PERSIST) && !self.is_on(LEASE_CHECKPOINT) {
            return Err(format!(
                "enabling feature gate {LEASE_CHECKPOINT_PERSIST} requires enabling feature gate {LEASE_CHECKPOINT}"
            ));
        }
        Ok(())
    }

    /// Returns false, and changes nothing, if the gate is set already.
    pub(super) fn set_if_unset(&mut self, name: &'static str, on: bool) -> bool {
        let is_unset = !self.0.contains_key(name);
        self.0.entry(name).or_insert(on);
        is_unset
    }

    pub fn is_on(&self, name: &str) -> bool {
        self.all().any(|(gate, on)| gate.name == name && on)
    }

    /// All gates, and whether each is on.
    pub fn all(&self) -> impl Iterator<Item = (Gate, bool)> {
        GATES.iter().map(|gate| (*gate, self.state(gate)))
    }

    fn state(&self, gate: &Gate) -> bool {
        let of_stage = match (gate.name, gate.stage) {
            // `AllAlpha=false` only repeats etcd's default, so it must not end the detection of corrupt data.
            (COMPACT_HASH_CHECK, _) => None,
            (_, "ALPHA") => self.0.get("AllAlpha"),
            _ => self.0.get("AllBeta"),
        };
        self.0.get(gate.name).or(of_stage).copied().unwrap_or(gate.default)
    }
}

/// Formats the gates as etcd's start record does.
impl std::fmt::Display for Gates {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (n, (name, on)) in self.0.iter().enumerate() {
            let comma = if n > 0 { "," } else { "" };
            write!(f, "{comma}{name}={on}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explicit_gates_override_defaults() {
        let gates = Gates::parse("InitialCorruptCheck=1, FastLeaseKeepAlive=true,LeaseCheckpoint=true").unwrap();
        assert!(gates.is_on(INITIAL_CORRUPT_CHECK) && gates.is_on("FastLeaseKeepAlive"));
        assert!(!gates.is_on(STOP_GRPC_SERVICE_ON_DEFRAG) && !gates.is_on("AllAlpha"));
        assert_eq!(
            gates.to_string(),
            "FastLeaseKeepAlive=true,InitialCorruptCheck=true,LeaseCheckpoint=true"
        );
        gates.check().unwrap();
        let later = Gates::parse("InitialCorruptCheck=true,InitialCorruptCheck=f").unwrap();
        assert!(!later.is_on(INITIAL_CORRUPT_CHECK));
        assert_eq!(Gates::parse("").unwrap(), Gates::default());
    }

    #[test]
    fn invalid_gates_are_refused_with_etcds_texts() {
        let refused = |text: &str| Gates::parse(text).unwrap_err();
        assert_eq!(refused("X=true"), "unrecognized feature gate: X");
        assert_eq!(refused("LeaseCheckpoint"), "missing bool value for LeaseCheckpoint");
        assert_eq!(
            refused("LeaseCheckpoint=maybe"),
            "invalid value of LeaseCheckpoint=maybe, err: strconv.ParseBool: parsing \"maybe\": invalid syntax"
        );
    }

    #[test]
    fn an_announced_gate_warns_and_a_misspelt_one_is_refused() {
        for text in ["NonBlockingDefrag=true", "NonBlockingDefrag=false"] {
            let gates = Gates::parse(text).unwrap();
            assert_eq!(gates.without_effect().count(), 1, "{text}");
            assert!(gates.all().eq(Gates::default().all()), "{text}");
        }
        let refused = Gates::parse("NonblockingDefrag=true").unwrap_err();
        assert_eq!(refused, "unrecognized feature gate: NonblockingDefrag");
    }

    #[test]
    fn a_stage_sets_the_gates_that_are_not_named() {
        let gates = Gates::parse("InitialCorruptCheck=false,AllAlpha=true,AllBeta=false").unwrap();
        assert!(gates.is_on(STOP_GRPC_SERVICE_ON_DEFRAG));
        assert!(!gates.is_on(INITIAL_CORRUPT_CHECK) && !gates.is_on(TXN_SHARED_BUFFER));
        assert_eq!(gates.without_effect().count(), 3);
        assert!(Gates::parse("AllAlpha=false").unwrap().is_on(COMPACT_HASH_CHECK));
    }

    #[test]
    fn every_gate_can_be_switched() {
        let checked = |text: &str| Gates::parse(text).unwrap().check();
        for gate in GATES {
            checked(&format!("{}={},LeaseCheckpoint=true", gate.name, !gate.default)).unwrap();
        }
        assert_eq!(
            checked("LeaseCheckpointPersist=true").unwrap_err(),
            "enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint"
        );
    }
}
