//! Whether this cluster copies another one, and the pieces of changes that have not taken effect yet.
//!
//! ```text
//!   SystemTable::Cluster    standby             Standby
//!                           standby · n (u32)   the nth piece; big-endian, from 0
//! ```

use bytes::Bytes;
use prost::Message;
use quorate_types::proto::quorate::auth_write::Change;
use quorate_types::proto::quorate::replicate::Step;
use quorate_types::proto::quorate::{Standby, StandbySource};

use crate::backend::{SystemTable, SystemWrite};
use crate::command::{Command, Effect};

pub(super) const RECORD: &[u8] = b"standby";

#[derive(Clone, Debug, Default, PartialEq)]
pub struct StandbyState {
    record: Option<Standby>,
    pieces: Vec<Bytes>,
}

impl StandbyState {
    /// The record stays after the promotion, so that a repeated import can recognise its result.
    pub fn record(&self) -> Option<Standby> {
        self.record
    }

    /// The source, until the promotion.
    pub fn source(&self) -> Option<StandbySource> {
        self.record.filter(|record| !record.is_promoted)?.source
    }

    /// Whether the command would change data that belong to the source.
    pub fn forbids(&self, command: &Command) -> bool {
        let Some(source) = self.source() else { return false };
        match command {
            Command::Replicate(replicate) => match replicate.step {
                Some(Step::Bump(bump)) => source.has_v3 && bump.revision > 0 || source.has_v2 && bump.v2_index > 0,
                _ => false,
            },
            Command::V2Write(_) => source.has_v2,
            Command::AuthWrite(write) => match write.change {
                // Logins need it.
                Some(Change::TokenKey(_)) => false,
                Some(Change::V2Users(_)) => source.has_v2,
                _ => source.has_v3,
            },
            _ => source.has_v3 && Effect::of(command) != Effect::Administers,
        }
    }

    pub fn set(&mut self, record: Standby, system: &mut Vec<SystemWrite>) {
        self.record = Some(record);
        system.push((SystemTable::Cluster, RECORD.into(), Some(record.encode_to_vec().into())));
    }

    pub fn stage(&mut self, piece: &[u8], system: &mut Vec<SystemWrite>) {
        let piece = Bytes::copy_from_slice(piece);
        system.push((
            SystemTable::Cluster,
            piece_name(self.pieces.len()),
            Some(piece.clone().into()),
        ));
        self.pieces.push(piece);
    }

    /// The staged pieces, followed by `last`.
    pub fn joined(&self, last: Bytes) -> Bytes {
        if self.pieces.is_empty() {
            return last;
        }
        let pieces: Vec<&[u8]> = self.pieces.iter().chain([&last]).map(|piece| &piece[..]).collect();
        pieces.concat().into()
    }

    pub fn drop_pieces(&mut self, system: &mut Vec<SystemWrite>) {
        system.extend((0..self.pieces.len()).map(|nth| (SystemTable::Cluster, piece_name(nth), None)));
        self.pieces = Vec::new();
    }

    /// Restores a stored record. Returns false if it can't be decoded.
    pub fn restore(&mut self, name: &[u8], value: &[u8]) -> bool {
        if name == RECORD {
            self.record = Standby::decode(value).ok();
            return self.record.is_some();
        }
        let is_next = name == piece_name(self.pieces.len());
        self.pieces.push(Bytes::copy_from_slice(value));
        is_next
    }
}

fn piece_name(nth: usize) -> Bytes {
    [RECORD, &(nth as u32).to_be_bytes()].concat().into()
}
