//! Classifies each [`Command`]: which members can apply it, what it does to the size of the store, and how metrics
//! count it. A new command needs a line in each match here, and the compiler demands it.

use quorate_types::proto::quorate::auth_write::Change;
use quorate_types::proto::quorate::replicate::Step;
use quorate_types::proto::quorate::v2_write::Kind;

use super::Command;
use crate::validate;

/// The feature level of members that report none.
pub const FIRST_LEVEL: u32 = 1;

/// The feature level of this version: it can apply the commands of this level and of all lower ones.
///
/// An older member can't decode a new kind of command, and drops a new field of an old one. So a new kind or field gets
/// a new level, and is proposed only after all members have reported that level.
pub const LEVEL_MAX: u32 = PIECES_KNOWN;

/// The feature level of the commands that change v2 keys.
pub const V2_KNOWN: u32 = 2;

/// The feature level of a first command that names the founders' data directories.
pub const FOUNDERS_KNOWN: u32 = 3;

/// The feature level of members that send a copy of their data to a member that requests it. No command needs it.
pub const COPIES_SENT: u32 = 4;

/// The feature level of members that let voters stop one after another. No command needs it.
pub const LEAVES_GRANTED: u32 = 4;

/// The feature level of the command that begins or ends a downgrade.
pub const DOWNGRADES_KNOWN: u32 = 5;

/// The feature level of the commands that change users and roles, and of commands that name their principal.
pub const AUTH_KNOWN: u32 = 6;

/// The feature level of members that bind simple tokens to the password hash. No command needs it.
pub const TOKENS_BOUND: u32 = 7;

/// The feature level of the command that copies the changes of another cluster.
pub const STANDBYS_KNOWN: u32 = 8;

/// The feature level of the commands that record a standby's cutover or divergence.
pub const CUTOVERS_KNOWN: u32 = 9;

/// The feature level of members that enforce limits at apply, and record which user has a lease.
pub const LIMITS_KNOWN: u32 = 10;

/// The feature level of members that open a store of format 2, and take packed values in a snapshot. No command needs it.
pub const PIECES_KNOWN: u32 = 11;

/// The feature level that a member needs to apply this command.
pub fn level_of(command: &Command) -> u32 {
    match command {
        Command::ClusterInit(init) if !init.incarnations.is_empty() => FOUNDERS_KNOWN,
        Command::Put(_)
        | Command::DeleteRange(_)
        | Command::Txn(_)
        | Command::Compact(_)
        | Command::LeaseGrant(_)
        | Command::LeaseRevoke(_)
        | Command::LeaseCheckpoint(_)
        | Command::MemberAdd(_)
        | Command::MemberRemove(_)
        | Command::MemberUpdate(_)
        | Command::MemberPromote(_)
        | Command::MemberPublish(_)
        | Command::ClusterInit(_)
        | Command::AlarmSet(_) => FIRST_LEVEL,
        Command::LevelRaise(_) | Command::V2Write(_) => V2_KNOWN,
        Command::Downgrade(_) => DOWNGRADES_KNOWN,
        Command::AuthWrite(_) => AUTH_KNOWN,
        Command::SetLimits(_) => LIMITS_KNOWN,
        Command::Replicate(replicate) => match replicate.step {
            Some(Step::Claim(_) | Step::Advance(_) | Step::Diverge(_)) => CUTOVERS_KNOWN,
            Some(Step::Promote(promote)) if promote.source_digest != 0 => CUTOVERS_KNOWN,
            Some(Step::Begin(_) | Step::Part(_) | Step::Promote(_) | Step::Bump(_)) | None => STANDBYS_KNOWN,
        },
    }
}

/// The effect of a command on the store. Alarms and a full disk refuse commands by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Can make the store larger. Refused when the disk or the quota is full.
    Grows,
    /// Changes data without adding any. Accepted when the disk is full, because it can free space. The alarm CORRUPT
    /// refuses it.
    Frees,
    /// Changes members, alarms, users or lease checkpoints. Accepted whatever alarm is raised, because it can be what
    /// ends the alarm.
    Administers,
}

impl Effect {
    pub fn of(command: &Command) -> Self {
        match command {
            Command::Put(_) | Command::LeaseGrant(_) => Self::Grows,
            Command::V2Write(write) => match write.kind() {
                Kind::Delete | Kind::CompareAndDelete => Self::Frees,
                _ => Self::Grows,
            },
            Command::Replicate(replicate) => match replicate.step {
                Some(Step::Part(_)) => Self::Grows,
                Some(Step::Bump(_)) => Self::Frees,
                Some(Step::Begin(_) | Step::Promote(_) | Step::Claim(_) | Step::Advance(_) | Step::Diverge(_))
                | None => Self::Administers,
            },
            Command::Txn(txn) if validate::txn_cost(txn) > 0 => Self::Grows,
            Command::Txn(_) | Command::DeleteRange(_) | Command::Compact(_) | Command::LeaseRevoke(_) => Self::Frees,
            Command::LeaseCheckpoint(_)
            | Command::MemberAdd(_)
            | Command::MemberRemove(_)
            | Command::MemberUpdate(_)
            | Command::MemberPromote(_)
            | Command::MemberPublish(_)
            | Command::ClusterInit(_)
            | Command::AlarmSet(_)
            | Command::Downgrade(_)
            | Command::LevelRaise(_)
            | Command::SetLimits(_)
            | Command::AuthWrite(_) => Self::Administers,
        }
    }
}

/// Kinds of commands, as metrics count them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Op {
    Put,
    DeleteRange,
    Txn,
    Compaction,
    LeaseGrant,
    /// A client revoked the lease.
    LeaseRevoke,
    /// The leader revoked it, because its time was over.
    LeaseExpire,
    LeaseCheckpoint,
    Alarm,
    MemberPublish,
    /// A change of the members table, or of the cluster's version.
    Membership,
    /// A change of the feature level.
    Level,
    /// A change of the keys or users of the v2 API.
    V2Write,
    AuthEnable,
    AuthDisable,
    AuthUserAdd,
    AuthUserDelete,
    AuthUserChangePassword,
    AuthUserGrantRole,
    AuthUserRevokeRole,
    AuthRoleAdd,
    AuthRoleDelete,
    AuthRoleGrantPermission,
    AuthRoleRevokePermission,
    /// The key that signs tokens.
    TokenKey,
    /// A step of an import or a standby.
    Replicate,
    Limits,
}

impl Op {
    pub const ALL: [Op; 27] = [
        Op::Put,
        Op::DeleteRange,
        Op::Txn,
        Op::Compaction,
        Op::LeaseGrant,
        Op::LeaseRevoke,
        Op::LeaseExpire,
        Op::LeaseCheckpoint,
        Op::Alarm,
        Op::MemberPublish,
        Op::Membership,
        Op::Level,
        Op::V2Write,
        Op::AuthEnable,
        Op::AuthDisable,
        Op::AuthUserAdd,
        Op::AuthUserDelete,
        Op::AuthUserChangePassword,
        Op::AuthUserGrantRole,
        Op::AuthUserRevokeRole,
        Op::AuthRoleAdd,
        Op::AuthRoleDelete,
        Op::AuthRoleGrantPermission,
        Op::AuthRoleRevokePermission,
        Op::TokenKey,
        Op::Replicate,
        Op::Limits,
    ];

    pub fn of(command: &Command) -> Self {
        match command {
            Command::Put(_) => Op::Put,
            Command::DeleteRange(_) => Op::DeleteRange,
            Command::Txn(_) => Op::Txn,
            Command::Compact(_) => Op::Compaction,
            Command::LeaseGrant(_) => Op::LeaseGrant,
            Command::LeaseRevoke(revoke) if revoke.expired_in_term > 0 => Op::LeaseExpire,
            Command::LeaseRevoke(_) => Op::LeaseRevoke,
            Command::LeaseCheckpoint(_) => Op::LeaseCheckpoint,
            Command::AlarmSet(_) => Op::Alarm,
            Command::MemberPublish(_) => Op::MemberPublish,
            Command::MemberAdd(_)
            | Command::MemberRemove(_)
            | Command::MemberUpdate(_)
            | Command::MemberPromote(_)
            | Command::ClusterInit(_)
            | Command::Downgrade(_) => Op::Membership,
            Command::LevelRaise(_) => Op::Level,
            Command::V2Write(_) => Op::V2Write,
            Command::Replicate(_) => Op::Replicate,
            Command::SetLimits(_) => Op::Limits,
            Command::AuthWrite(write) => match write.change {
                Some(Change::Enable(_)) => Op::AuthEnable,
                Some(Change::Disable(_)) => Op::AuthDisable,
                Some(Change::UserAdd(_)) => Op::AuthUserAdd,
                Some(Change::UserDelete(_)) => Op::AuthUserDelete,
                Some(Change::UserPassword(_)) => Op::AuthUserChangePassword,
                Some(Change::UserGrant(_)) => Op::AuthUserGrantRole,
                Some(Change::UserRevoke(_)) => Op::AuthUserRevokeRole,
                Some(Change::RoleAdd(_)) => Op::AuthRoleAdd,
                Some(Change::RoleDelete(_)) => Op::AuthRoleDelete,
                Some(Change::RoleGrant(_)) => Op::AuthRoleGrantPermission,
                Some(Change::RoleRevoke(_)) => Op::AuthRoleRevokePermission,
                Some(Change::V2Users(_)) => Op::V2Write,
                Some(Change::TokenKey(_)) | None => Op::TokenKey,
            },
        }
    }

    /// The value of etcd's `op` and `type` labels. `None`: etcd does not count this kind.
    pub const fn name(self) -> Option<&'static str> {
        Some(match self {
            Op::Put => "Put",
            Op::DeleteRange => "DeleteRange",
            Op::Txn => "Txn",
            Op::Compaction => "Compaction",
            Op::LeaseGrant => "LeaseGrant",
            Op::LeaseRevoke | Op::LeaseExpire => "LeaseRevoke",
            Op::LeaseCheckpoint => "LeaseCheckpoint",
            Op::Alarm => "Alarm",
            Op::MemberPublish => "ClusterMemberAttrSet",
            Op::AuthEnable => "AuthEnable",
            Op::AuthDisable => "AuthDisable",
            Op::AuthUserAdd => "AuthUserAdd",
            Op::AuthUserDelete => "AuthUserDelete",
            Op::AuthUserChangePassword => "AuthUserChangePassword",
            Op::AuthUserGrantRole => "AuthUserGrantRole",
            Op::AuthUserRevokeRole => "AuthUserRevokeRole",
            Op::AuthRoleAdd => "AuthRoleAdd",
            Op::AuthRoleDelete => "AuthRoleDelete",
            Op::AuthRoleGrantPermission => "AuthRoleGrantPermission",
            Op::AuthRoleRevokePermission => "AuthRoleRevokePermission",
            Op::Membership | Op::Level | Op::V2Write | Op::TokenKey | Op::Replicate | Op::Limits => return None,
        })
    }
}
