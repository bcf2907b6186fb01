//! Alarms that members have raised.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_types::fence::is_fence;
use quorate_types::proto::etcdserverpb::{AlarmMember, AlarmType};
use quorate_types::proto::quorate::AlarmSet;

use crate::backend::{SystemTable, SystemWrite};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Alarms {
    /// Whether each alarm is automatic, by (member, kind). Its record has that as one byte, or is empty if it is unknown.
    raised: BTreeMap<(u64, i32), Option<bool>>,
}

impl Alarms {
    /// All raised alarms, ordered by member, then kind.
    pub fn list(&self) -> Vec<AlarmMember> {
        let alarm = |(member_id, alarm): &(u64, i32)| AlarmMember {
            member_id: *member_id,
            alarm: *alarm,
        };
        self.raised.keys().map(alarm).collect()
    }

    pub fn any(&self, kind: AlarmType) -> bool {
        self.raised.keys().any(|(_, raised)| *raised == kind as i32)
    }

    /// Whether a member has raised the alarm by itself. `None` if that is unknown, as for an alarm of release 0.5.0.
    pub fn is_automatic(&self, alarm: &AlarmMember) -> Option<bool> {
        *self.raised.get(&(alarm.member_id, alarm.alarm))?
    }

    pub fn has_fence(&self) -> bool {
        self.list().iter().any(is_fence)
    }

    /// Raises or clears an alarm. Returns the alarm if it is raised now or was cleared by this call. Returns `None` if
    /// there was nothing to clear, and for unknown kinds.
    pub fn set(&mut self, set: AlarmSet, system: &mut Vec<SystemWrite>) -> Option<AlarmMember> {
        let AlarmSet {
            member_id,
            alarm: kind,
            active,
            is_automatic,
        } = set;
        match AlarmType::try_from(kind) {
            Ok(AlarmType::Nospace | AlarmType::Corrupt) => {}
            Ok(AlarmType::None) | Err(_) => return None,
        }
        let alarm = (member_id, kind);
        // Once a client has asked for the alarm, it stays the client's.
        let is_automatic = match self.raised.get(&alarm) {
            Some(before) if is_automatic != Some(false) => *before,
            _ => is_automatic,
        };
        let changed = if active {
            self.raised.insert(alarm, is_automatic) != Some(is_automatic)
        } else {
            self.raised.remove(&alarm).is_some()
        };
        if changed {
            let name = [&member_id.to_be_bytes()[..], &kind.to_be_bytes()].concat();
            let record = Bytes::from_iter(is_automatic.map(u8::from));
            system.push((SystemTable::Alarm, name.into(), active.then(|| record.into())));
        }
        (active || changed).then_some(AlarmMember { member_id, alarm: kind })
    }

    /// Restores a stored record. Returns false if it can't be decoded.
    pub fn restore(&mut self, name: &[u8], record: &[u8]) -> bool {
        let Some((member_id, rest)) = name.split_first_chunk() else {
            return false;
        };
        let Ok(kind) = rest.try_into().map(i32::from_be_bytes) else {
            return false;
        };
        let alarm = (u64::from_be_bytes(*member_id), kind);
        self.raised
            .insert(alarm, record.first().map(|byte| *byte == 1))
            .is_none()
    }
}
