//! The features of `--feature-gates`: those of etcd 3.7, and which of them can be switched in Quorate.

use std::collections::BTreeMap;

use super::usage::QUORATE_VERSION;
use quorate_types::go;

pub const COMPACT_HASH_CHECK: &str = "CompactHashCheck";
pub const INITIAL_CORRUPT_CHECK: &str = "InitialCorruptCheck";
pub const STOP_GRPC_SERVICE_ON_DEFRAG: &str = "StopGRPCServiceOnDefrag";
pub const SET_MEMBER_LOCAL_ADDR: &str = "SetMemberLocalAddr";
/// The remaining time of leases is always replicated durably, so this gate has no effect.
pub(super) const LEASE_CHECKPOINT: &str = "LeaseCheckpoint";
pub(super) const LEASE_CHECKPOINT_PERSIST: &str = "LeaseCheckpointPersist";

/// A lease renewal waits for committed entries wherever that matters, so this gate has no effect.
const FAST_LEASE_KEEP_ALIVE: &str = "FastLeaseKeepAlive";

const SWITCHABLE: [&str; 7] = [
    COMPACT_HASH_CHECK,
    FAST_LEASE_KEEP_ALIVE,
    INITIAL_CORRUPT_CHECK,
    SET_MEMBER_LOCAL_ADDR,
    STOP_GRPC_SERVICE_ON_DEFRAG,
    LEASE_CHECKPOINT,
    LEASE_CHECKPOINT_PERSIST,
];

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
    gate("PriorityRequest", "ALPHA", false),
    gate(SET_MEMBER_LOCAL_ADDR, "ALPHA", false),
    gate(STOP_GRPC_SERVICE_ON_DEFRAG, "ALPHA", false),
    gate("TxnModeWriteWithSharedBuffer", "BETA", true),
];

/// The gates that were set explicitly.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Gates(BTreeMap<&'static str, bool>);

impl Gates {
    /// Parses `A=true,B=false`. If a gate is named twice, the last value counts.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut said = BTreeMap::new();
        for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            let (name, state) = item
                .split_once('=')
                .ok_or_else(|| format!("missing bool value for {item}"))?;
            let (name, state) = (name.trim(), state.trim());
            let on = go::parse_bool(state).ok_or_else(|| {
                format!("invalid value of {name}={state}, err: strconv.ParseBool: parsing {state:?}: invalid syntax")
            })?;
            let known = GATES.iter().find(|gate| gate.name == name);
            let known = known.ok_or_else(|| format!("unrecognized feature gate: {name}"))?;
            said.insert(known.name, on);
        }
        Ok(Self(said))
    }

    /// Refuses settings that this release does not support.
    pub(super) fn check(&self) -> Result<(), String> {
        let asked_for = |gate: &&Gate| !SWITCHABLE.contains(&gate.name) && self.state(gate) != gate.default;
        if let Some(Gate { name, default, .. }) = GATES.iter().find(asked_for) {
            return Err(format!(
                "feature gate {name}={} is not yet supported by Quorate {QUORATE_VERSION}; leave it out or at its default",
                !default
            ));
        }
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
        self.0.get(gate.name).copied().unwrap_or(gate.default)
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
    fn what_was_said_counts_and_defaults_do_otherwise() {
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
    fn what_is_no_gate_is_refused_in_etcds_words() {
        let refused = |text: &str| Gates::parse(text).unwrap_err();
        assert_eq!(refused("X=true"), "unrecognized feature gate: X");
        assert_eq!(refused("LeaseCheckpoint"), "missing bool value for LeaseCheckpoint");
        assert_eq!(
            refused("LeaseCheckpoint=maybe"),
            "invalid value of LeaseCheckpoint=maybe, err: strconv.ParseBool: parsing \"maybe\": invalid syntax"
        );
    }

    #[test]
    fn what_cannot_be_switched_is_refused_unless_it_is_left() {
        let checked = |text: &str| Gates::parse(text).unwrap().check();
        checked("PriorityRequest=false,TxnModeWriteWithSharedBuffer=true").unwrap();
        for (gate, on) in GATES.iter().map(|gate| (gate.name, !gate.default)) {
            let with = if gate == LEASE_CHECKPOINT_PERSIST {
                ",LeaseCheckpoint=true"
            } else {
                ""
            };
            let checked = checked(&format!("{gate}={on}{with}"));
            if SWITCHABLE.contains(&gate) {
                checked.unwrap();
            } else {
                assert_eq!(
                    checked.unwrap_err(),
                    format!(
                        "feature gate {gate}={on} is not yet supported by Quorate 0.1.0; leave it out or at its default"
                    )
                );
            }
        }
        assert_eq!(
            checked("LeaseCheckpointPersist=true").unwrap_err(),
            "enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint"
        );
    }
}
