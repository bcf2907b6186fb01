//! Background tasks of authentication: they raise the cluster's feature level, and reload the keys of tokens.

use std::sync::Arc;
use std::time::Duration;

use quorate_store::command::AUTH_KNOWN;

use crate::member::Member;

/// How often the key files of JSON Web Tokens are read again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

pub async fn run(member: Arc<Member>) {
    tokio::join!(raise_feature_level(&member), reload_keys(&member));
}

/// Raises the cluster's level if its data say that authentication is enabled. Members that could not follow that may
/// have restored them.
async fn raise_feature_level(member: &Member) {
    while member.store.auth_revision().is_none() && member.store.auth(|auth| auth.is_enabled()) {
        // It fails until all members are upgraded.
        let _ = member.reach_level(AUTH_KNOWN).await;
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}

/// Lets tokens be signed by the keys that the files have now.
async fn reload_keys(member: &Arc<Member>) {
    while member.users.tokens.have_files() {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        let member = member.clone();
        // The task fails only when the runtime is shutting down.
        let _ = tokio::task::spawn_blocking(move || member.users.tokens.refresh()).await;
    }
}
