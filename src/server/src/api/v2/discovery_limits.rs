//! The rules for the v2 keys in which the discovery service keeps its tokens. They apply to decoded requests, so they
//! hold for the service's routes and for `/v2/keys` alike.

use quorate_store::command::Command;
use quorate_store::tables::v2::event::Event;
use quorate_store::tables::v2::{Tree, path};
use quorate_types::Error;
use quorate_types::proto::quorate::V2Write;
use quorate_types::proto::quorate::v2_write::Kind;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::timeout;

use super::error::{KeyError, Refusal};
use crate::access::v2::{V2Caller, V2Requirement};
use crate::member::Member;

const PARENT: &[u8] = b"/_etcd";
const ROOT: &[u8] = b"/_etcd/registry";

/// Longest entry: a name and some URLs.
const VALUE_BYTES_MAX: usize = 16 << 10;

/// A token takes this many entries beyond its size, because surplus members register before they see that it is full.
const SPARE_ENTRIES: usize = 16;

#[derive(Default)]
pub struct Registry {
    /// Held from the check until the write is applied, so that parallel writes can't exceed a limit.
    writing: Mutex<()>,
}

impl Registry {
    /// Lets only an administrator who has logged in list the tokens, because a token is all that protects a founding.
    pub(super) async fn check_read(&self, member: &Member, caller: &V2Caller, path: &[u8]) -> Result<(), KeyError> {
        if path != ROOT && path != PARENT {
            return Ok(());
        }
        if member.store.auth_revision().is_none() && member.store.v2_users_version() == 0 {
            let cause = "only root may list the tokens of the discovery service; enable authentication and log in";
            return Err(KeyError::new(Refusal::NoCredentials, cause));
        }
        caller.check(member, V2Requirement::Administration).await?;
        Ok(())
    }

    /// Checks a write against the limits. The caller holds the guard until the write is applied.
    pub(super) async fn check_write(
        &self,
        member: &Member,
        command: &Command,
    ) -> Result<Option<MutexGuard<'_, ()>>, KeyError> {
        let write = match command {
            Command::V2Write(write) if path::is_below(&write.path, ROOT) => write,
            _ => return Ok(None),
        };
        if write.value.len() > VALUE_BYTES_MAX {
            let cause = format!("an entry of the discovery service may have {VALUE_BYTES_MAX} bytes at most");
            return Err(KeyError::new(Refusal::InvalidForm, cause));
        }
        let guard = timeout(member.limits.request_timeout, self.writing.lock()).await;
        let guard = guard.map_err(|_| Error::Timeout)?;
        // Callers of the service don't log in, so they must leave room for the other v2 keys.
        let bytes_max = member.memory_quota.v2_bytes() / 2;
        member.store.v2(|keys| check_growth(keys, write, bytes_max))?;
        Ok(Some(guard))
    }
}

/// Whether the event would show a token to a client that waits at the root. As in etcd, the history has the events of
/// hidden keys, too.
pub(super) fn hides(waits_at: &[u8], event: &Event) -> bool {
    waits_at == b"/" && path::is_below(&event.node.path, ROOT)
}

fn check_growth(keys: &Tree, write: &V2Write, bytes_max: usize) -> Result<(), KeyError> {
    let growth = keys.growth(write);
    if growth == 0 {
        return Ok(());
    }
    if keys.bytes() + growth > bytes_max && keys.bytes_at(ROOT) + growth > bytes_max {
        return Err(KeyError::full(format!(
            "the discovery service has used its {bytes_max} bytes of memory; wait until tokens expire, or raise the \
             member's memory limit"
        )));
    }
    let token = &write.path[..ROOT.len() + 1 + path::name_after(&write.path, ROOT.len()).len()];
    let Some(size) = size(keys, token) else { return Ok(()) };
    let directory = match write.kind() {
        Kind::CreateInOrder => &write.path,
        _ if keys.value(&write.path).is_some() || *write.path == *token => return Ok(()),
        _ => path::split(&write.path).0,
    };
    if keys.entries_at(directory) >= size.saturating_add(SPARE_ENTRIES) {
        let cause = format!("this token for {size} members has too many entries; get a new one at /new?size={size}");
        return Err(KeyError::new(Refusal::InvalidForm, cause));
    }
    Ok(())
}

/// The number of founding members for which a token was created.
fn size(keys: &Tree, token: &[u8]) -> Option<usize> {
    let value = keys.value(&[token, b"/_config/size"].concat())?;
    std::str::from_utf8(&value).ok()?.parse().ok()
}
