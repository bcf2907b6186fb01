//! The content of log entries. An entry is a batch of commands. It is encoded once, and the same bytes are written to
//! the log and sent to the peers. Each command has its own revision and its own reply.

mod class;
mod large_reply;
mod level;
mod principal;
mod quick;

use std::ops::Deref;
use std::sync::Arc;

pub use self::class::{Effect, Op};
pub(crate) use self::large_reply::DeferredRead;
pub use self::large_reply::LargeReply;
pub(crate) use self::level::{AUTH_KNOWN, FOUNDERS_KNOWN, LIMITS_KNOWN, V2_KNOWN};
pub use self::level::{CURRENT_LEVEL, FIRST_LEVEL, MIN_LEVEL, level_of};
pub use self::principal::Principal;
pub use self::quick::is_quick;
use crate::tables::v2;
use bytes::{Buf, Bytes, BytesMut};
use prost::Message;
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};
use quorate_types::proto::etcdserverpb as pb;
use quorate_types::proto::quorate as wire;
use quorate_types::{Error, Revision};

/// One decoded command. Every command that can be decoded can be applied: limits and ids were checked before it was
/// proposed, and a refusal during apply is an [`Outcome`].
pub use wire::command::Kind as Command;

/// The result of a command: the store's revision right after it, and its response or error. The member that took the
/// request adds the header to the response. After an error nothing was changed, except for [`Error::ResponseUnreadable`]:
/// then the command took effect, and only this member can't build its response.
#[derive(Clone, Debug, PartialEq)]
pub struct Outcome {
    pub revision: Revision,
    pub result: Result<Reply, Error>,
}

/// Responses in the form in which clients get them.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    Put(pb::PutResponse),
    DeleteRange(pb::DeleteRangeResponse),
    Txn(pb::TxnResponse),
    /// In place of the three above; see [`crate::Options::whole_response_bytes`].
    Large(Arc<LargeReply>),
    /// The compaction is in effect; its versions are removed in the background.
    Compact,
    LeaseGrant {
        id: i64,
        ttl_secs: i64,
    },
    LeaseRevoke,
    /// All members after a membership command, by ascending id.
    Members(Vec<pb::Member>),
    /// The alarm that the command raised or cleared; `None` if there was nothing to clear.
    Alarm(Option<pb::AlarmMember>),
    /// The event of a write to a v2 key, or its error.
    V2(wire::v2_write::Kind, Result<Arc<v2::event::Event>, v2::event::Error>),
    /// A standby of v3 data has become an ordinary cluster, so its leases begin to expire.
    Promoted,
    /// For commands without a response: lease checkpoints, the cluster's first entry, a stale revocation, downgrades,
    /// changes of users and roles.
    Done,
}

/// The commands of one entry, in order, each with the principal that gave it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Commands {
    list: Vec<Command>,
    /// In the same order. It may end earlier; the rest is [`Principal::Unnamed`]. So it takes no memory without
    /// authentication.
    principals: Vec<Principal>,
}

impl Commands {
    pub fn push(&mut self, principal: Principal, command: Command) {
        if principal != Principal::Unnamed {
            self.principals.resize(self.list.len(), Principal::Unnamed);
            self.principals.push(principal);
        }
        self.list.push(command);
    }

    pub fn into_list(self) -> Vec<Command> {
        self.list
    }
}

impl Deref for Commands {
    type Target = [Command];

    fn deref(&self) -> &[Command] {
        &self.list
    }
}

impl From<Vec<Command>> for Commands {
    fn from(list: Vec<Command>) -> Self {
        Self {
            list,
            principals: Vec::new(),
        }
    }
}

impl IntoIterator for Commands {
    type Item = (Principal, Command);
    type IntoIter = std::iter::Zip<
        std::iter::Chain<std::vec::IntoIter<Principal>, std::iter::Repeat<Principal>>,
        std::vec::IntoIter<Command>,
    >;

    fn into_iter(self) -> Self::IntoIter {
        let rest = std::iter::repeat(Principal::Unnamed);
        self.principals.into_iter().chain(rest).zip(self.list)
    }
}

/// A batch that can't be decoded. Committed bytes that can't be decoded are corrupt or of a newer format, and must
/// never be skipped.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    #[error("command {at} of the batch: length does not fit the batch")]
    Length { at: usize },
    #[error("command {at} of the batch: {source}")]
    Command { at: usize, source: prost::DecodeError },
    #[error("command {at} of the batch: {source}")]
    Txn {
        at: usize,
        source: quorate_types::txn::Error,
    },
    #[error("command {at} of the batch is of a kind this version does not know")]
    UnknownKind { at: usize },
}

/// Appends one command to a batch under construction.
pub fn encode_into(batch: &mut BytesMut, command: &Command) {
    encode_of(&Principal::Unnamed, batch, command);
}

/// Like [`encode_into`], for the command of this principal.
pub fn encode_of(principal: &Principal, batch: &mut BytesMut, command: &Command) {
    let len = principal.encoded_len() + command.encoded_len();
    batch.reserve(len + encoded_len_varint(len as u64));
    encode_varint(len as u64, batch);
    principal.encode(batch);
    command.encode(batch);
}

/// Decodes a whole batch. Byte fields are slices of `batch`: copy what outlives it, or all of `batch` stays in memory.
pub fn decode(mut batch: Bytes) -> Result<Commands, DecodeError> {
    let mut commands = Commands::from(Vec::with_capacity(count(&batch)));
    while batch.has_remaining() {
        let at = commands.len();
        let len = decode_varint(&mut batch).map_err(|source| DecodeError::Command { at, source })?;
        let len = usize::try_from(len)
            .ok()
            .filter(|len| *len <= batch.len())
            .ok_or(DecodeError::Length { at })?;
        let mut command = batch.split_to(len);
        let principal = Principal::take(&mut command, at)?;
        commands.push(principal, decode_one(command, at)?);
    }
    Ok(commands)
}

/// The number of commands before the end of the batch, or before a length that does not fit.
fn count(mut batch: &[u8]) -> usize {
    let skip_one = || {
        let len = usize::try_from(decode_varint(&mut batch).ok()?).ok()?;
        batch.split_off(..len).filter(|command| !command.is_empty())
    };
    std::iter::from_fn(skip_one).count()
}

/// `Command.txn`: field 3, length-delimited.
const TXN_KEY: u8 = 3 << 3 | 2;

fn decode_one(mut command: Bytes, at: usize) -> Result<Command, DecodeError> {
    // prost refuses transactions that are nested as deeply as we allow, so they have a decoder of their own.
    // `encode_into` wrote these bytes, so nothing follows the transaction.
    if command.first() == Some(&TXN_KEY) {
        command.advance(1);
        let len = decode_varint(&mut command).map_err(|source| DecodeError::Command { at, source })?;
        if len != command.len() as u64 {
            return Err(DecodeError::Length { at });
        }
        let txn = quorate_types::txn::decode(command, quorate_types::txn::DEPTH_MAX);
        return txn.map(Command::Txn).map_err(|source| DecodeError::Txn { at, source });
    }
    let one = wire::Command::decode(command).map_err(|source| DecodeError::Command { at, source })?;
    match one.kind {
        None
        | Some(
            Command::AuthWrite(wire::AuthWrite { change: None })
            | Command::Replicate(wire::Replicate { step: None, .. }),
        ) => Err(DecodeError::UnknownKind { at }),
        Some(command) => Ok(command),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &'static str) -> Command {
        Command::Put(pb::PutRequest {
            key: key.into(),
            value: "v".into(),
            ..Default::default()
        })
    }

    #[test]
    fn a_batch_reads_back_as_it_was_written() {
        let commands = [
            put("a"),
            Command::Compact(pb::CompactionRequest {
                revision: 7,
                physical: false,
            }),
            put("b"),
        ];
        let mut batch = BytesMut::new();
        commands.iter().for_each(|command| encode_into(&mut batch, command));
        assert_eq!(decode(batch.freeze()).unwrap().into_list(), commands);
    }

    #[test]
    fn each_command_keeps_its_principal() {
        let txn = Command::Txn(pb::TxnRequest::default());
        let user = |name: &'static str| Principal::User {
            name: name.into(),
            auth_revision: 300,
        };
        let all = [
            (Principal::Unnamed, put("a")),
            (user("alice"), txn.clone()),
            (Principal::Member, put("b")),
            // No user has this name. It must not become a member.
            (user(""), put("c")),
            (Principal::Unnamed, txn),
        ];
        let mut batch = BytesMut::new();
        for (principal, command) in &all {
            encode_of(principal, &mut batch, command);
        }
        let whole = batch.freeze();
        assert_eq!(decode(whole.clone()).unwrap().into_iter().collect::<Vec<_>>(), all);
        for cut in 1..whole.len() {
            let kept = decode(whole.slice(..cut)).map(|commands| commands.len());
            assert!(kept.is_err() || kept.is_ok_and(|kept| kept < all.len()), "cut at {cut}");
        }
        let mut plain = BytesMut::new();
        encode_into(&mut plain, &put("a"));
        assert_eq!(
            plain[1],
            1 << 3 | 2,
            "nothing stands before a command without a principal"
        );
    }

    #[test]
    fn corrupt_batches_are_errors() {
        let mut batch = BytesMut::new();
        encode_into(&mut batch, &put("a"));
        let whole = batch.freeze();
        for cut in 1..whole.len() {
            assert!(decode(whole.slice(..cut)).is_err(), "cut at {cut}");
        }
        assert!(matches!(
            decode(Bytes::from_static(&[0])),
            Err(DecodeError::UnknownKind { at: 0 })
        ));
        assert!(matches!(
            decode(Bytes::from_static(&[0xff, 0xff, 0xff, 0xff, 0x0f, 1])),
            Err(DecodeError::Length { .. })
        ));
    }
}
