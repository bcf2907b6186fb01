//! Brings one file up to date: render, compare, check, replace, reload.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::PathBuf;

use anyhow::{Context, Result};
use quorate_os::atomic_file::{self, StagedFile};
use quorate_types::encoding;

use super::selection::Selection;
use super::source::Values;
use super::{functions, non_utf8, shell};
use crate::progress::note;

const PERMISSION_BITS: u32 = 0o7777;
/// As in confd, because the program that reads the file often runs as another user. The umask applies.
const NEW_FILE_MODE: u32 = 0o644;

/// A template and the file that is made from it.
#[derive(Clone, Debug)]
pub struct Resource {
    pub src: PathBuf,
    pub dest: PathBuf,
    pub keys: Vec<Selection>,
    /// `None` keeps the mode of the old file.
    pub mode: Option<u32>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub check: Option<String>,
    pub reload: Option<String>,
}

/// Reads permissions in octal. An empty text gives none.
pub fn parse_mode(text: &str) -> Result<Option<u32>> {
    if text.is_empty() {
        return Ok(None);
    }
    let mode = u32::from_str_radix(text.strip_prefix("0o").unwrap_or(text), 8);
    Ok(Some(
        mode.with_context(|| format!("the mode {text:?} is not octal"))? & PERMISSION_BITS,
    ))
}

impl Resource {
    /// Blocks while the commands run.
    pub fn update(&self, values: Values, dry_run: bool) -> Result<()> {
        let has_no_keys = values.is_empty() && !self.keys.is_empty();
        let text = functions::render(&self.template()?, values);
        let content = non_utf8::to_bytes(&text.with_context(|| format!("render {}", self.src.display()))?);
        let dest = self.dest.display();
        if !self.is_current(&content) {
            if has_no_keys {
                let roots: Vec<_> = self.keys.iter().map(Selection::root).collect();
                note(format_args!(
                    "warning: {dest}: there are no keys below {}",
                    roots.join(", ")
                ));
            }
            if dry_run {
                note(format_args!("would write {dest}"));
            } else {
                self.replace(&content)?;
                note(format_args!("wrote {dest}"));
            }
        }
        if dry_run { Ok(()) } else { self.reload_if_pending() }
    }

    /// As in confd, a byte that is not UTF-8 reaches the file as it is.
    fn template(&self) -> Result<String> {
        let context = || format!("read {}", self.src.display());
        let mut bytes = fs::read(&self.src).with_context(context)?;
        if !encoding::is_utf16(&bytes) {
            bytes = non_utf8::to_text(&bytes).into();
        }
        encoding::text(&bytes).with_context(context)
    }

    fn is_current(&self, content: &[u8]) -> bool {
        let has_attributes = fs::metadata(&self.dest).is_ok_and(|file| {
            self.mode.is_none_or(|mode| mode == file.mode() & PERMISSION_BITS)
                && self.uid.is_none_or(|uid| uid == file.uid())
                && self.gid.is_none_or(|gid| gid == file.gid())
        });
        has_attributes && fs::read(&self.dest).is_ok_and(|old| old == content)
    }

    fn replace(&self, content: &[u8]) -> Result<()> {
        let dest = self.dest.display();
        let old_mode = || fs::metadata(&self.dest).ok().map(|old| old.mode() & PERMISSION_BITS);
        let mode = self.mode.or_else(old_mode);
        let staged = match mode {
            // Nobody else may open the file before it has that mode.
            Some(_) => StagedFile::new(&self.dest),
            None => StagedFile::with_mode(&self.dest, NEW_FILE_MODE),
        };
        let staged = staged.and_then(|(staged, file)| self.fill(file, content, mode).map(|()| staged));
        let mut staged = staged.with_context(|| format!("write beside {dest}"))?;
        if let Some(command) = &self.check {
            shell::run(command, "src", staged.temporary()).context("the check refuses the new file")?;
        }
        if self.reload.is_some() {
            let marker = self.reload_marker();
            // `create_new` follows no link that another user may have put there.
            let marked = match File::create_new(marker) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
                _ => Ok(()),
            };
            marked.with_context(|| format!("write beside {dest}"))?;
        }
        let committed = match staged.commit() {
            // A file that is mounted into a container can only be overwritten.
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                File::create(staged.target()).and_then(|file| self.fill(file, content, mode))
            }
            committed => committed,
        };
        committed.with_context(|| format!("replace {dest}"))
    }

    fn fill(&self, mut file: File, content: &[u8], mode: Option<u32>) -> io::Result<()> {
        file.write_all(content)?;
        if self.uid.is_some() || self.gid.is_some() {
            fchown(&file, self.uid, self.gid)?;
        }
        if let Some(mode) = mode {
            file.set_permissions(fs::Permissions::from_mode(mode))?;
        }
        file.sync_all()
    }

    /// This file exists until the reload has succeeded, so that the next run retries a failed or interrupted one.
    fn reload_marker(&self) -> PathBuf {
        let target = fs::canonicalize(&self.dest).unwrap_or_else(|_| self.dest.clone());
        let name = target.file_name().unwrap_or_default().to_string_lossy();
        target.with_file_name(format!(".reload-{name}.pending"))
    }

    fn reload_if_pending(&self) -> Result<()> {
        let marker = self.reload_marker();
        let Some(command) = self.reload.as_ref().filter(|_| marker.exists()) else {
            return Ok(());
        };
        shell::run(command, "dest", &self.dest).context("reload")?;
        atomic_file::remove(&marker).with_context(|| format!("remove {}", marker.display()))
    }
}
