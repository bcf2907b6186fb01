//! What all commands share. It imports no other module of this package.
//!
//! * [`global_flags`] — the flags that name a cluster, and the client that follows from them;
//! * [`command_line`] — finds the command; [`table`] — etcd's tables;
//! * [`failure`] — errors and exit codes; [`error_style`] — the wording of errors;
//! * [`output`] — what a command prints; [`json`] — JSON as Go writes it; [`terminal`] — line widths.

pub mod command_line;
pub mod error_style;
mod failure;
pub mod global_flags;
pub mod json;
mod output;
pub mod table;
pub mod terminal;

use tokio::runtime::{Builder, Runtime};

pub use self::error_style::Dialect;
pub use self::failure::*;
pub use self::global_flags::{GlobalFlags, prompt_password};
pub use self::output::{Output, alarm_name, print, size};

/// A runtime on the thread of the command.
pub fn runtime() -> std::io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}
