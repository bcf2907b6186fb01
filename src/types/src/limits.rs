//! The names that members, the command line and the controller use for limits.

use crate::proto::inspectpb::PrefixQuota;
use crate::proto::quorate::Checkpoint;

/// The name of the limits' record among those of users and roles.
pub const RECORD: &[u8] = b"auth/quorateLimits";

/// Whether this key of etcd's database holds [`RECORD`].
pub fn is_record(bucket: &[u8], key: &[u8]) -> bool {
    [bucket, b"/", key].concat() == RECORD
}

/// The user whose figures apply to each caller without a figure of its own.
pub const OTHER_USERS: &[u8] = b"*";

/// The longest prefix or user name that can have a limit.
pub const NAME_BYTES_MAX: usize = 4096;

const FLAGS: &str = "flags of member ";

/// The owner of the limits that come from a member's flags.
pub fn flags_owner(member: u64) -> String {
    format!("{FLAGS}{member:x}")
}

/// The reverse of [`flags_owner`].
pub fn member_of(owner: &str) -> Option<u64> {
    u64::from_str_radix(owner.strip_prefix(FLAGS)?, 16).ok()
}

/// The encoded limits that a checkpoint of the change stream carries.
pub fn record_in(checkpoint: &Checkpoint) -> Option<&[u8]> {
    let mut records = checkpoint.users.as_ref()?.records.iter();
    records.find(|record| record.name == RECORD)?.value.as_deref()
}

impl PrefixQuota {
    /// The name, the usage and the maximum of each.
    pub fn resources(&self) -> [(&'static str, u64, u64); 4] {
        [
            ("bytes", self.bytes, self.quota_bytes),
            ("keys", self.keys, self.keys_max),
            ("history", self.history_bytes, self.history_quota_bytes),
            ("memory", self.memory_bytes, self.memory_quota_bytes),
        ]
    }
}
