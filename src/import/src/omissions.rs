//! Refuses an import of a whole cluster that would leave v2 keys, users or tenant limits behind.
//!
//! Something is left behind if the import does not copy it, and the new cluster lacks it. So an operator can bring it
//! over first, or accept its loss with `--partial`.

mod v2;

use std::collections::BTreeSet;
use std::fmt;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use quorate_client::{Client, Code, Status};
use quorate_stream::{Reporter, is_denied};
use quorate_types::limits;
use quorate_types::proto::etcdserverpb::{
    AuthRoleGetRequest, AuthRoleListRequest, AuthUserGetRequest, AuthUserListRequest,
};
use quorate_types::proto::inspectpb::{Limit, LimitsRequest};

use crate::{Cluster, Options, text};

/// What an import copies beside the v3 keys and the leases.
#[derive(Clone, Copy, Default)]
pub struct Copied {
    pub v2: bool,
    /// The limits come with them.
    pub users: bool,
}

/// The check of one import. It is repeated, because the old cluster changes during the copy, and no fence stops etcd's v2 writes.
pub struct Check {
    copied: Copied,
    /// The import is only of a part, or nothing shows what `--partial` leaves behind.
    is_waived: bool,
    /// The [kinds](kind) of omission that `--partial` has named at the start.
    accepted: Vec<String>,
    has_confirmed_passwords: bool,
}

impl Check {
    /// `has_taken_over`: an earlier run has ended the cutover.
    pub async fn first<C: Cluster>(
        options: &Options,
        from: &C,
        to: &C,
        copied: Copied,
        has_taken_over: bool,
        reporter: &dyn Reporter,
    ) -> Result<Self> {
        let mut check = Self {
            copied,
            is_waived: !options.prefix.is_empty() || !options.new_prefix().is_empty() || options.v2,
            accepted: Vec::new(),
            has_confirmed_passwords: options.partial,
        };
        if options.partial && !check.is_waived {
            // An operator who gives up users, or only confirms their passwords, accepts no loss of keys.
            let omissions = list(from, to, copied).await;
            check.is_waived = omissions.is_err();
            for omission in omissions.unwrap_or_else(|error| vec![format!("whatever is unknown ({error:#})")]) {
                reporter.note(&format!("warning: --partial leaves behind {omission}"));
                check.accepted.push(kind(&omission).to_owned());
            }
        } else if has_taken_over {
            check.after_cutover(from, to).await?;
        } else {
            check.before_cutover(from, to).await?;
        }
        Ok(check)
    }

    pub async fn before_cutover<C: Cluster>(&self, from: &C, to: &C) -> Result<()> {
        let omissions = self.omissions(from, to).await?;
        ensure!(
            omissions.is_empty(),
            "the import stops, because it would leave data behind: {omissions}. To go on without them, run it with --partial"
        );
        Ok(())
    }

    pub async fn after_cutover<C: Cluster>(&self, from: &C, to: &C) -> Result<()> {
        let omissions = self.omissions(from, to).await;
        let omissions = omissions.context("the new cluster has taken over, but run this command again")?;
        ensure!(
            omissions.is_empty(),
            "the new cluster has taken over, but lacks {omissions}. Keep the old one running until then, and run this command \
             again. To do without them, run it with --partial"
        );
        Ok(())
    }

    async fn omissions<C: Cluster>(&self, from: &C, to: &C) -> Result<String> {
        if self.is_waived {
            return Ok(String::new());
        }
        let mut omissions = list(from, to, self.copied).await?;
        omissions.retain(|omission| !self.accepted.iter().any(|accepted| accepted == kind(omission)));
        // Last, because its only remedy would also waive the others.
        if omissions.is_empty() && !self.has_confirmed_passwords {
            omissions.extend(passwords(from, self.copied).await?);
        }
        Ok(omissions.join("; "))
    }
}

/// The words before the example or the reason, such as "v2 keys".
fn kind(omission: &str) -> &str {
    let end = [" such as", ","].iter().filter_map(|mark| omission.find(mark)).min();
    &omission[..end.unwrap_or(omission.len())]
}

/// Each omission comes with its remedy.
pub async fn list<C: Cluster>(from: &C, to: &C, copied: Copied) -> Result<Vec<String>> {
    if copied.v2 && copied.users {
        return Ok(Vec::new());
    }
    let omissions = find(from, to, copied).await;
    omissions.context("check what the copy would leave behind")
}

async fn find<C: Cluster>(from: &C, to: &C, copied: Copied) -> Result<Vec<String>> {
    let old = from.quick_client().await?;
    let users = match access(&old).await {
        Err(status) if is_denied(&status) => {
            return Ok(vec![
                "the users, because only root can read them (give --from-user=root)".to_owned(),
            ]);
        }
        users => users.map_err(text)?,
    };
    let limits = limit_names(&old).await.map_err(text)?;
    let is_quorate = limits.is_some();
    let mut omissions = Vec::new();
    if !copied.users {
        let new = to.quick_client().await?;
        let new_users = unless_denied(access(&new).await)?;
        let missing = users.difference(&new_users).next();
        omissions.extend(missing.map(|access| format!("{access} (add them to the new cluster)")));
        let new_limits = unless_denied(limit_names(&new).await)?.unwrap_or_default();
        if let Some(name) = limits.unwrap_or_default().difference(&new_limits).next() {
            omissions.push(format!("limits such as that of {name} (set them in the new cluster)"));
        }
    }
    if !copied.v2 {
        omissions.extend(v2::find(from, to, is_quorate).await?);
    }
    Ok(omissions)
}

/// Each cluster salts its hashes, so nothing proves that two passwords are equal. The operator knows those of root.
async fn passwords(from: &impl Cluster, copied: Copied) -> Result<Option<String>> {
    let mut users = Vec::new();
    if !copied.users {
        let listed = from.quick_client().await?.send(AuthUserListRequest {}).await;
        users = listed.map_err(text)?.users;
    }
    if !copied.v2 {
        users.extend(v2::user_names(from).await?);
    }
    let user = users.into_iter().find(|user| user != "root");
    Ok(user
        .map(|user| format!("the passwords of users such as {user}, which can't be compared (give them the same ones there, and confirm that with --partial)")))
}

/// What the new cluster does not show counts as missing.
fn unless_denied<T: Default>(listed: Result<T, Status>) -> Result<T> {
    match listed {
        Err(status) if is_denied(&status) => Ok(T::default()),
        listed => listed.map_err(text),
    }
}

/// A part of who may do what, in the order in which an operator creates them.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Access {
    User(String),
    Permission {
        role: String,
        kind: i32,
        key: Bytes,
        range_end: Bytes,
    },
    Grant {
        user: String,
        role: String,
    },
}

impl fmt::Display for Access {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => write!(out, "users such as {name}"),
            Self::Permission { role, key, .. } => {
                write!(
                    out,
                    "permissions such as that of the role {role} for {}",
                    key.escape_ascii()
                )
            }
            Self::Grant { user, role } => write!(out, "roles such as {role} of the user {user}"),
        }
    }
}

async fn access(client: &Client) -> Result<BTreeSet<Access>, Status> {
    let mut all = BTreeSet::new();
    for user in client.send(AuthUserListRequest {}).await?.users {
        let roles = client.send(AuthUserGetRequest { name: user.clone() }).await?.roles;
        all.extend(roles.into_iter().map(|role| Access::Grant {
            user: user.clone(),
            role,
        }));
        all.insert(Access::User(user));
    }
    // The role root has all permissions, whatever it lists.
    let roles = client.send(AuthRoleListRequest {}).await?.roles;
    for role in roles.into_iter().filter(|role| role != "root") {
        let permissions = client.send(AuthRoleGetRequest { role: role.clone() }).await?.perm;
        all.extend(permissions.into_iter().map(|permission| Access::Permission {
            role: role.clone(),
            kind: permission.perm_type,
            key: permission.key,
            range_end: permission.range_end,
        }));
    }
    Ok(all)
}

/// `None` for etcd. Those from a member's flags are settings, which no import copies.
async fn limit_names(client: &Client) -> Result<Option<BTreeSet<String>>, Status> {
    let entries = match client.send(LimitsRequest {}).await {
        Err(status) if status.code() == Code::Unimplemented => return Ok(None),
        response => response?.limits,
    };
    let name = |limit: &Limit| {
        let kind = if limit.is_user { "user" } else { "prefix" };
        format!("the {kind} {}", limit.name.escape_ascii())
    };
    let stored = entries.iter().filter(|limit| limits::member_of(&limit.owner).is_none());
    Ok(Some(stored.map(name).collect()))
}
