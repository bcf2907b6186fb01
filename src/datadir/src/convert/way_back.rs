//! What `to-etcd` would meet in the data of a running member, for a rehearsal.

use quorate_store::Store;
use quorate_types::proto::etcdserverpb::AlarmType;
use serde::{Deserialize, Serialize};

use super::room::{Room, SPARE_BYTES, mib, with_headroom};
use super::v2_store;
use crate::export;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WayBack {
    pub member: u64,
    pub members: usize,
    /// The size of etcd's database, which is what etcd compares with its quota.
    pub database_bytes: u64,
    pub has_v2_data: bool,
    pub has_tenant_limits: bool,
    pub is_incomplete_standby: bool,
    pub is_quarantined: bool,
    pub has_corrupt_alarm: bool,
}

impl WayBack {
    /// Blocks.
    pub fn of(store: &Store, member: u64, is_quarantined: bool) -> Result<Self, quorate_store::Error> {
        Ok(Self {
            member,
            members: store.members().len(),
            database_bytes: export::bytes_for_etcd(store)?,
            has_v2_data: v2_store::has_client_data(store),
            has_tenant_limits: store.limits() != Default::default(),
            is_incomplete_standby: store.standby().is_some_and(|standby| !standby.is_complete),
            is_quarantined,
            has_corrupt_alarm: store.alarms().iter().any(|alarm| alarm.alarm() == AlarmType::Corrupt),
        })
    }

    /// With 3 % for the writes between the rehearsal and the stop.
    pub fn disk_bytes(&self) -> u64 {
        self.database_bytes + self.database_bytes * 3 / 100 + SPARE_BYTES
    }

    /// Why `to-etcd` would fail, or etcd would refuse writes. Each text ends with a remedy.
    pub fn shortages(&self, room: &Room) -> Vec<String> {
        let mut shortages = room.space.shortages(self.disk_bytes());
        // etcd's commits copy pages, and its quota counts them.
        let least = self.database_bytes + self.database_bytes / 16;
        if let Some(quota) = room.limits.quota.filter(|quota| least >= *quota) {
            shortages.push(format!(
                "etcd does not compress, so its database takes {}, and the backend quota is {}: compact the history, or \
                 set --quota-backend-bytes={} on all members",
                mib(self.database_bytes),
                mib(quota),
                with_headroom(self.database_bytes)
            ));
        }
        shortages
    }
}
