//! `member/token-signers`: the public keys that verify simple tokens, so that tokens stay valid across a restart.

use std::io;
use std::path::{Path, PathBuf};

use quorate_types::proto::quorate::peer::TokenSigners;

use crate::dir::small_file;

pub(crate) fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("member/token-signers")
}

/// A missing or corrupt file has no keys. The peers have them, too, and otherwise clients log in again.
pub fn read(data_dir: &Path) -> TokenSigners {
    small_file::read_sealed(&path(data_dir)).unwrap_or_default()
}

pub fn write(data_dir: &Path, signers: &TokenSigners) -> io::Result<()> {
    small_file::write_sealed(&path(data_dir), signers)
}
