//! Judges commands again when they are applied.
//!
//! The member that took a request has judged it in detail, by the users and roles of one revision. If that revision is
//! still the newest, its verdict holds, except for one thing: other keys may have been attached to a lease since. So
//! the keys of leases are checked here. For puts, this is their only check.
//!
//! Members change who may do what at the same entry of the log. So a member that was late when it took a request can't
//! let anything through.

use quorate_types::proto::etcdserverpb as pb;
use quorate_types::proto::etcdserverpb::request_op::Request;
use quorate_types::{Error as Answer, LeaseId};

use super::rights::{Reader, Rights};
use crate::command::{AUTH_KNOWN, Command, Principal};
use crate::tables::Tables;

/// Who may give a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Who {
    /// Members only. Requests of clients never become such commands.
    Members,
    /// Users with the role `root`.
    Root,
    /// Users whom the member that took the request has found to have the rights.
    Judged,
}

impl Who {
    fn of(command: &Command) -> Self {
        match command {
            Command::LeaseRevoke(revoke) if revoke.expired_in_term > 0 => Self::Members,
            Command::LeaseCheckpoint(_)
            | Command::MemberPublish(_)
            | Command::ClusterInit(_)
            | Command::LevelRaise(_) => Self::Members,
            Command::Put(_)
            | Command::DeleteRange(_)
            | Command::Txn(_)
            | Command::LeaseGrant(_)
            | Command::LeaseRevoke(_) => Self::Judged,
            Command::Compact(_)
            | Command::MemberAdd(_)
            | Command::MemberRemove(_)
            | Command::MemberUpdate(_)
            | Command::MemberPromote(_)
            | Command::AlarmSet(_)
            | Command::V2Write(_)
            | Command::Downgrade(_)
            | Command::AuthWrite(_) => Self::Root,
        }
    }
}

impl Tables {
    /// Refuses a command that its principal has no right to by now.
    pub fn permit(&mut self, principal: &Principal, command: &Command) -> Result<(), Answer> {
        if let Command::V2Write(write) = command
            && write.users_version != self.auth.v2.in_force()
        {
            return Err(Answer::AuthOldRevision);
        }
        if self.auth_in_force() == 0 {
            return Ok(());
        }
        match (principal, Who::of(command)) {
            (_, Who::Members) => Ok(()),
            (Principal::Member, _) => self.permit_leases(command, None),
            (Principal::Unnamed, _) => Err(Answer::UserEmpty),
            (Principal::User { name, .. }, Who::Root) => match self.auth.rights(name) {
                None => Err(Answer::UserNotFound),
                Some(rights) if rights.is_root => Ok(()),
                Some(_) => Err(Answer::PermissionDenied),
            },
            (Principal::User { name, auth_revision }, Who::Judged) => {
                if *auth_revision < self.auth.revision() {
                    return Err(Answer::AuthOldRevision);
                }
                let rights = self.auth.rights(name).ok_or(Answer::PermissionDenied)?;
                self.permit_leases(command, Some(&*rights))
            }
        }
    }

    /// A user may attach keys to a lease, and revoke it, only with the right to delete its keys. `None`: a member.
    fn permit_leases(&mut self, command: &Command, rights: Option<&Rights>) -> Result<(), Answer> {
        match command {
            Command::Put(put) => self.permit_lease(put.lease, rights),
            Command::LeaseRevoke(revoke) => self.permit_lease(revoke.id, rights),
            Command::Txn(txn) => self.permit_leases_of(txn, rights),
            _ => Ok(()),
        }
    }

    fn permit_leases_of(&mut self, txn: &pb::TxnRequest, rights: Option<&Rights>) -> Result<(), Answer> {
        for op in txn.success.iter().chain(&txn.failure) {
            match &op.request {
                Some(Request::RequestPut(put)) => self.permit_lease(put.lease, rights)?,
                Some(Request::RequestTxn(txn)) => self.permit_leases_of(txn, rights)?,
                _ => {}
            }
        }
        Ok(())
    }

    fn permit_lease(&mut self, id: i64, rights: Option<&Rights>) -> Result<(), Answer> {
        match id == 0 || self.leases.is_writable(LeaseId(id), rights) {
            true => Ok(()),
            false => Err(Answer::PermissionDenied),
        }
    }

    /// The revision of users and roles while users have to log in, and 0 while they don't. Data that were imported with
    /// authentication count only once all members can follow it.
    pub fn auth_in_force(&self) -> u64 {
        match self.auth.is_enabled() && self.members.level() >= AUTH_KNOWN {
            true => self.auth.revision(),
            false => 0,
        }
    }

    pub fn reader(&self, principal: &Principal) -> Reader {
        if self.auth_in_force() == 0 {
            return Reader::Unlimited;
        }
        match principal {
            Principal::Member => Reader::Unlimited,
            Principal::Unnamed => Reader::Refused(Answer::UserEmpty),
            Principal::User { name, .. } => match self.auth.rights(name) {
                Some(rights) => Reader::User(rights),
                None => Reader::Refused(Answer::PermissionDenied),
            },
        }
    }
}
