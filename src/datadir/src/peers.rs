//! `member/peers`: a copy of the members table, with which a member finds its peers when its store can't be read.
//!
//! It may be outdated. That is safe, because such a member never stands for election, and so counts no quorum.

use std::io;
use std::path::{Path, PathBuf};

use quorate_types::proto::etcdserverpb::{Member, MemberListResponse};

use crate::dir::small_file;

pub(crate) fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("member/peers")
}

/// `None` if the file is missing or corrupt.
pub fn read(data_dir: &Path) -> Option<Vec<Member>> {
    small_file::read_sealed::<MemberListResponse>(&path(data_dir)).map(|list| list.members)
}

pub fn write(data_dir: &Path, members: Vec<Member>) -> io::Result<()> {
    small_file::write_sealed(&path(data_dir), &MemberListResponse { header: None, members })
}
