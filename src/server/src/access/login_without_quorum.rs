//! Lets an administrator log in to a member that has lost its quorum, to get its status, the overview and a snapshot.
//!
//! The member can't tell whether the password has changed meanwhile. So the token is not a regular one: only this
//! process accepts it, only while it has no leader, and only for the methods of [`allows`].

use std::collections::HashMap;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use parking_lot::Mutex;
use quorate_edge::rpc::Method;

/// Whether a member without a quorum serves this method, even before it has begun to serve.
pub fn allows(method: Method) -> bool {
    matches!(
        method,
        Method::AuthAuthenticate
            | Method::MaintenanceStatus
            | Method::MaintenanceSnapshot
            | Method::ClusterMemberList
            | Method::InspectOverview
            | Method::InspectActivity
    )
}

/// One token for each user and auth revision.
#[derive(Default)]
pub struct RecoveryTokens(Mutex<HashMap<(String, u64), String>>);

impl RecoveryTokens {
    pub fn issue(&self, user: &str, auth_revision: u64) -> String {
        let mut tokens = self.0.lock();
        tokens.retain(|(_, revision), _| *revision == auth_revision);
        let token = tokens.entry((user.to_owned(), auth_revision));
        token
            .or_insert_with(|| format!("recovery.{:032x}", rand::random::<u128>()))
            .clone()
    }

    pub(super) fn user(&self, token: &[u8], auth_revision: u64) -> Option<String> {
        self.0.lock().iter().find_map(|((user, revision), issued)| {
            let is_valid = *revision == auth_revision && verify_slices_are_equal(issued.as_bytes(), token).is_ok();
            is_valid.then(|| user.clone())
        })
    }
}
