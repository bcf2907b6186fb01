//! The `experimental-…` settings of etcd 3.5, which became ordinary flags or feature gates. etcd 3.7 refuses them, but
//! the manifests of kubeadm and others still have them.

use quorate_runtime::logging::{Level, Record};

use super::feature_gates;
use super::flags::{TABLE, find};
use super::settings::{SettingSource, Settings};
use super::value::{Kind, Value};

const PREFIX: &str = "experimental-";

/// Flags that only lost the prefix.
const FLAGS: [&str; 19] = [
    "backend-bbolt-freelist-type",
    "bootstrap-defrag-threshold-megabytes",
    "compact-hash-check-time",
    "compaction-batch-limit",
    "compaction-sleep-interval",
    "corrupt-check-time",
    "distributed-tracing-address",
    "distributed-tracing-instance-id",
    "distributed-tracing-sampling-rate",
    "distributed-tracing-service-name",
    "downgrade-check-time",
    "enable-distributed-tracing",
    "max-learners",
    "memory-mlock",
    "peer-skip-client-san-verification",
    "snapshot-catchup-entries",
    "warning-apply-duration",
    "warning-unary-request-duration",
    "watch-progress-notify-interval",
];

const GATES: [(&str, &str); 7] = [
    ("compact-hash-check-enabled", feature_gates::COMPACT_HASH_CHECK),
    ("enable-lease-checkpoint", feature_gates::LEASE_CHECKPOINT),
    (
        "enable-lease-checkpoint-persist",
        feature_gates::LEASE_CHECKPOINT_PERSIST,
    ),
    ("initial-corrupt-check", feature_gates::INITIAL_CORRUPT_CHECK),
    ("set-member-localaddr", feature_gates::SET_MEMBER_LOCAL_ADDR),
    (
        "stop-grpc-service-on-defrag",
        feature_gates::STOP_GRPC_SERVICE_ON_DEFRAG,
    ),
    ("txn-mode-write-with-shared-buffer", feature_gates::TXN_SHARED_BUFFER),
];

/// The setting that an old name stands for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Successor {
    /// An index into the table.
    Flag(usize),
    Gate(&'static str),
}

impl Successor {
    pub fn of(old: &str) -> Option<Self> {
        let name = match old.strip_prefix(PREFIX)? {
            // The spelling in etcd's configuration file.
            "snapshot-catch-up-entries" => "snapshot-catchup-entries",
            name => name,
        };
        if FLAGS.contains(&name) {
            return find(name).map(Self::Flag);
        }
        GATES
            .iter()
            .find(|(old, _)| *old == name)
            .map(|(_, gate)| Self::Gate(gate))
    }

    pub fn kind(self) -> Kind {
        match self {
            Self::Flag(index) => TABLE[index].kind,
            Self::Gate(_) => Kind::Bool,
        }
    }
}

/// A setting that was given under its old name.
#[derive(Debug)]
pub(super) struct Renamed {
    /// The flag, variable or key.
    pub name: String,
    pub successor: Successor,
    pub origin: SettingSource,
    pub value: Option<Value>,
}

/// Passes the values on to their successors, with one warning each. The new name takes precedence over the old one, a
/// flag over a variable, and a later flag over an earlier one.
pub(super) fn apply(settings: &mut Settings, notices: &mut Vec<Record>) {
    let mut renamed = std::mem::take(&mut settings.renamed);
    renamed.sort_by_key(|old| old.origin == SettingSource::CommandLine);
    for old in renamed.into_iter().rev() {
        let (successor, is_used) = match old.successor {
            Successor::Flag(index) => {
                let is_unset = settings.origin(index).is_none();
                if is_unset {
                    settings.set(index, old.origin, old.value);
                }
                (format!("--{}", TABLE[index].name), is_unset)
            }
            Successor::Gate(gate) => {
                let on = old.value == Some(Value::Bool(true));
                let mut gates = settings.gates("feature-gates");
                let is_unset = gates.set_if_unset(gate, on);
                let index = find("feature-gates").expect("the table has the flag");
                settings.set(index, old.origin, Some(Value::Gates(gates)));
                (format!("--feature-gates={gate}={on}"), is_unset)
            }
        };
        let text = if is_used {
            "flag is deprecated; its value is used for its replacement"
        } else {
            "flag is deprecated, and ignored because the setting is given twice"
        };
        notices.push(
            Record::new(Level::Warn, text)
                .field("flag", old.name)
                .field("replacement", successor),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_successor_exists() {
        for name in FLAGS {
            assert!(find(name).is_some(), "{name}");
        }
    }
}
