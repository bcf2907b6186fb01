//! `promise.json`: what a member without data has promised to other founders, before it founds or joins a cluster. Only
//! `--initial-cluster-state=auto` writes it.

use std::io;
use std::path::Path;

use quorate_os::atomic_file;
use quorate_types::ClusterId;
use serde::{Deserialize, Serialize};

use super::Error;
use super::small_file;

const FORMAT: u32 = 1;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Promise {
    /// The random number of the data directory. The member keeps it when it gets data.
    pub incarnation: u64,
    /// The only list of founders with which this member founds a cluster.
    pub list: Option<PromisedFounders>,
    /// The cluster that has removed this member. It founds no other one, because all founders may have been replaced.
    pub belongs_to: Option<ClusterId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromisedFounders {
    /// The id of the cluster that they found.
    pub cluster_id: String,
    /// In the form of `--initial-cluster`, for messages.
    pub members: String,
    /// The settings from which the list came. A list from DNS must not change while they stay the same.
    pub source: String,
}

#[derive(Serialize, Deserialize)]
struct PromiseFile {
    format: u32,
    incarnation: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    founders: Option<PromisedFounders>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    belongs_to: Option<String>,
}

pub(super) fn read(path: &Path) -> Result<Option<Promise>, Error> {
    let Some(raw) = small_file::read(path)? else {
        return Ok(None);
    };
    let file: PromiseFile = serde_json::from_slice(&raw).map_err(|error| Error::corrupt(path, error))?;
    if file.format > FORMAT {
        return Err(Error::Newer {
            path: path.to_path_buf(),
            found: file.format,
            known: FORMAT,
        });
    }
    let hex =
        |text: &str| u64::from_str_radix(text, 16).map_err(|error| Error::corrupt(path, format!("{text:?}: {error}")));
    Ok(Some(Promise {
        incarnation: hex(&file.incarnation)?,
        list: file.founders,
        belongs_to: file.belongs_to.as_deref().map(hex).transpose()?.map(ClusterId),
    }))
}

pub(super) fn write(path: &Path, promise: &Promise) -> Result<(), Error> {
    let Promise {
        incarnation,
        list,
        belongs_to,
    } = promise;
    let file = PromiseFile {
        format: FORMAT,
        incarnation: format!("{incarnation:x}"),
        founders: list.clone(),
        belongs_to: belongs_to.map(|cluster| cluster.to_string()),
    };
    let text = serde_json::to_vec_pretty(&file).map_err(io::Error::from);
    text.and_then(|text| atomic_file::replace(path, &text))
        .map_err(Error::io("write", path))
}
