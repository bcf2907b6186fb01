//! Feature levels: which kinds of commands each member can apply.
//!
//! A member says its level with every hello; one that says none has level 1. A command of a higher level may be
//! proposed only after all members have reported that level and the command `LevelRaise` has recorded it. The first use
//! of a feature does that (`Node::reach_level`), so a cluster that does not use it can go back to the older version.
//! From then on, older members are refused.
//!
//! A member can be replaced by an older one while the raise is being proposed. That does no harm, because batches with
//! such commands have a form of their own in the log (see [`crate::batch`]). An older member refuses them before they
//! get into its log.

use parking_lot::Mutex;
use quorate_store::Store;
use quorate_store::command::FIRST_LEVEL;
use quorate_types::MemberId;
use std::collections::BTreeMap;

pub(crate) struct Levels {
    store: Store,
    /// The level of this member.
    own: u32,
    /// The last reported level of each other member.
    reported: Mutex<BTreeMap<u64, u32>>,
}

impl Levels {
    pub fn new(store: Store, own: u32) -> Self {
        Self {
            store,
            own,
            reported: Mutex::default(),
        }
    }

    pub fn own(&self) -> u32 {
        self.own
    }

    pub fn report(&self, member: u64, level: u32) {
        self.reported.lock().insert(member, level);
    }

    /// Why a member with this level can't be in the cluster any more; `None` if it can.
    pub fn refusal(&self, member: u64, level: u32) -> Option<String> {
        let needed = self.store.level();
        (level.max(FIRST_LEVEL) < needed).then(|| {
            format!(
                "member {} runs an older version, which can't apply what this cluster uses by now (feature level {}, \
                 {needed} is needed): upgrade it",
                MemberId(member),
                level.max(FIRST_LEVEL)
            )
        })
    }

    /// Whether the last report of this member is too low.
    pub fn is_too_old(&self, member: u64) -> bool {
        let reported = self.reported.lock().get(&member).copied();
        reported.is_some_and(|level| level.max(FIRST_LEVEL) < self.store.level())
    }

    /// `None` if the member has not been connected since this one started.
    pub fn of(&self, member: u64) -> Option<u32> {
        self.reported.lock().get(&member).copied()
    }

    pub fn has_reported(&self, member: u64, level: u32) -> bool {
        self.reported
            .lock()
            .get(&member)
            .is_some_and(|reported| *reported >= level)
    }

    pub fn has_member_below(&self, level: u32) -> bool {
        let members = self.store.members();
        let reported = self.reported.lock();
        members
            .iter()
            .any(|member| reported.get(&member.id).is_some_and(|theirs| *theirs < level))
    }

    /// Whether all members have reported this level.
    pub fn all_have(&self, level: u32, own: u64) -> bool {
        let mut others = self.store.members().into_iter().filter(|member| member.id != own);
        self.own >= level && others.all(|member| self.has_reported(member.id, level))
    }
}
