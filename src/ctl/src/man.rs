//! `man`: writes the manual pages.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;

use crate::common::Output;
use crate::help::unhide_global_flags;

/// Write the manual pages of all commands to a folder
#[derive(Debug, Args)]
pub struct Man {
    /// For example /usr/local/share/man/man1
    #[arg(value_name = "FOLDER")]
    dir: PathBuf,
}

impl Man {
    pub fn run(&self, command: clap::Command, output: &mut Output) -> Result<()> {
        let dir: &Path = &self.dir;
        let created = std::fs::create_dir_all(dir);
        created.with_context(|| format!("create {}", dir.display()))?;
        let written = clap_mangen::generate_to(unhide_global_flags(command), dir);
        written.with_context(|| format!("write the manual pages to {}", dir.display()))?;
        output.line(format_args!("wrote the manual pages to {}", dir.display()));
        Ok(())
    }
}
