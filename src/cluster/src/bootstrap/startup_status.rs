//! The status of a member before it serves. `/quorate/member` reports it.

use std::time::{Duration, Instant};

use quorate_types::{ClusterId, MemberId};

/// Members without data query the others every few seconds. A quorum's confirmation is no longer reported after this
/// time, even if the next responses are late.
const CONFIRMATION_TTL: Duration = Duration::from_secs(15);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StartupStatus {
    pub stage: Stage,
    /// The ids that the member's data or settings give.
    pub cluster: Option<ClusterId>,
    pub member: Option<MemberId>,
    pub lost: Option<DiskLoss>,
    /// Why the member waits, or what is corrupt and where.
    pub reasons: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    #[default]
    Starting,
    /// It may neither found a cluster nor join one yet.
    Waiting,
    /// Its data can't be read.
    Corrupt,
}

/// A quorum lists this member as started with another data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskLoss {
    pub cluster: ClusterId,
    pub member: MemberId,
    /// When the quorum was queried.
    pub queried_at: Instant,
}

impl StartupStatus {
    /// The member has these ids, and opens its files or looks for its leader.
    pub fn starting(cluster: ClusterId, member: MemberId) -> Self {
        Self {
            cluster: Some(cluster),
            member: Some(member),
            ..Self::default()
        }
    }

    /// The loss of this member's disk, unless a quorum confirmed it too long ago.
    pub fn current_disk_loss(&self) -> Option<DiskLoss> {
        self.lost.filter(|lost| lost.queried_at.elapsed() < CONFIRMATION_TTL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_loss_needs_a_recent_confirmation() {
        let is_reported = |ago| {
            let lost = DiskLoss {
                cluster: ClusterId(1),
                member: MemberId(2),
                queried_at: Instant::now().checked_sub(ago).unwrap(),
            };
            let status = StartupStatus {
                lost: Some(lost),
                ..StartupStatus::default()
            };
            status.current_disk_loss().is_some()
        };
        assert!(is_reported(Duration::ZERO) && is_reported(CONFIRMATION_TTL / 2));
        assert!(!is_reported(CONFIRMATION_TTL));
    }
}
