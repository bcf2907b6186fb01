//! A stopped member of Quorate as a source. Its files are copied first, because opening them writes to them.

use std::fs;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use quorate_raft::offline::replay;
use quorate_types::proto::quorate::V2UsersRecord;

use super::Source;
use super::database::Database;
use crate::dir::{entries, is_log_file};
use crate::export::write_to;
use crate::open::{self, Files};
use crate::scratch::Scratch;
use crate::{Contents, DataDir, Record, inspect, offline};

pub fn open(data_dir: &Path, wal_dir: Option<&Path>, target: &Path) -> anyhow::Result<Source> {
    offline::refuse_running(data_dir)?;
    let record = match inspect(data_dir, wal_dir)? {
        Contents::Empty => bail!("{} has no data of a member", data_dir.display()),
        Contents::Quarantined(_) => bail!(
            "the data in {0} differ from those of the other members: take one of these. If none is left, remove \
             {0}/member/doubted",
            data_dir.display()
        ),
        Contents::Ready(record) | Contents::Removed(record) => record,
    };
    let scratch = Scratch::new(&scratch_path(target))?;
    let dir = scratch.path();
    let copy = copy(data_dir, wal_dir, &record, dir)?;
    let opened = open::open(&copy, &record, open::Options::new(&copy));
    let Files {
        store,
        mut applier,
        wal,
        ..
    } = opened.with_context(|| {
        let source = data_dir.display();
        format!("a member could not start on a copy of {source}; see `quoratectl check --data-dir={source}`")
    })?;
    replay(&wal, &mut applier).context("apply the log")?;
    if store.is_fenced() {
        bail!(
            "{} is of a cluster that is fenced, because it has handed over to another one. To let both accept writes, start \
             that cluster, run `etcdctl alarm disarm`, stop it, and try again",
            data_dir.display()
        );
    }
    if store.is_v3_standby() && store.standby().is_some_and(|standby| !standby.is_complete) {
        bail!(
            "{} is of a standby that has only a part of its source's data: start it and let it load the rest, or restore a backup",
            data_dir.display()
        );
    }
    let last = applier.applied().unwrap_or_default();
    let path = dir.join("db");
    let mut out = BufWriter::new(fs::File::create(&path)?);
    write_to(&store, &mut out).with_context(|| format!("write {}", path.display()))?;
    out.flush()?;
    drop(out);
    let mut database = Database::open(&path)?;
    database.cluster.member = record.member.0;
    database.system_tables.v2_users = store.auth(|auth| {
        let record = |(name, value): (&String, &bytes::Bytes)| V2UsersRecord {
            name: name.clone(),
            value: Some(value.clone()),
        };
        auth.v2.records().map(record).collect()
    });
    let mut tree = store.v2(Clone::clone);
    tree.touch_all();
    applier.close()?;
    drop(store);
    wal.close()?;
    Ok(Source {
        path,
        database,
        etcd: None,
        v2: (tree.index() > 0).then_some(tree),
        _scratch: Some(scratch),
        mark: format!("/{}/{}", last.term, last.index),
    })
}

/// Where the copy is made for a new data directory at `target`.
pub fn scratch_path(target: &Path) -> PathBuf {
    let mut name = target.file_name().unwrap_or_default().to_owned();
    name.push(".importing");
    target.with_file_name(name)
}

/// Copies identity, store and log into a new data directory.
fn copy(data_dir: &Path, wal_dir: Option<&Path>, record: &Record, to: &Path) -> anyhow::Result<DataDir> {
    let copy = DataDir::open(to, None)?;
    copy.write_record(record)?;
    let (store, wal) = DataDir::files(data_dir, wal_dir);
    let copy_file = |from: &Path, to: &Path| fs::copy(from, to).with_context(|| format!("copy {}", from.display()));
    open::check_store_exists(&store, record)?;
    // Without a store, the log may still have every write.
    if store.exists() {
        copy_file(&store, &copy.store())?;
    }
    for name in entries(&wal)?.iter().filter(|name| is_log_file(name)) {
        copy_file(&wal.join(name), &copy.wal().join(name))?;
    }
    Ok(copy)
}
