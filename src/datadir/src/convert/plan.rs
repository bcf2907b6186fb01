//! What the members of an etcd cluster decide about their conversion.

use quorate_os::atomic_file;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::dir::small_file;
use crate::survey::{ListedMember, LogState};

/// The decision of the member with the most advanced log. Each member that has switched keeps it in `converted.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// Random. Members of different conversions refuse each other.
    pub id: u64,
    pub founder: u64,
    /// The last term of etcd. The new cluster continues after it, because clients such as Patroni distrust a member whose
    /// term goes back.
    pub term: u64,
    pub members: Vec<ListedMember>,
    /// The logs that the founder has compared with its own.
    pub compared: BTreeMap<u64, LogState>,
}

impl Plan {
    /// `None` if the member in this data directory was not converted.
    pub fn read(root: &Path) -> Result<Option<Self>> {
        let path = Self::path(root);
        let plan = small_file::read(&path)?.map(|json| serde_json::from_slice(&json));
        plan.transpose().with_context(|| format!("read {}", path.display()))
    }

    pub(super) fn write(&self, root: &Path) -> Result<()> {
        let path = Self::path(root);
        atomic_file::replace(&path, &serde_json::to_vec_pretty(self)?)
            .with_context(|| format!("write {}", path.display()))
    }

    pub(crate) fn path(root: &Path) -> PathBuf {
        root.join("member/converted.json")
    }
}
