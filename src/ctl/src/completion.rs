//! `completion`: generates completion scripts for shells.

use std::ffi::OsString;

use anyhow::Result;
use clap::Args;
use clap_complete::{Shell, generate};

use crate::help::unhide_global_flags;

/// Load it in the running shell with
///   source <(quoratectl completion bash)            bash
///   source <(quoratectl completion zsh)             zsh, after compinit
///   quoratectl completion fish | source             fish
///   quoratectl completion powershell | Out-String | Invoke-Expression
#[derive(Debug, Args)]
#[command(verbatim_doc_comment)]
pub struct Completion {
    #[arg(value_name = "bash|zsh|fish|powershell")]
    shell: Vec<OsString>,
}

impl Completion {
    /// `name`: what the user types to run the program.
    pub fn script(&self, command: clap::Command, name: &str) -> Result<Vec<u8>, String> {
        let [shell] = &self.shell[..] else {
            return Err(format!("accepts 1 arg(s), received {}", self.shell.len()));
        };
        let shell = match shell.to_str() {
            Some("bash") => Shell::Bash,
            Some("zsh") => Shell::Zsh,
            Some("fish") => Shell::Fish,
            Some("powershell") => Shell::PowerShell,
            _ => return Err(format!("invalid argument {shell:?} for \"{name} completion\"")),
        };
        let mut script = Vec::new();
        generate(shell, &mut unhide_global_flags(command), name, &mut script);
        Ok(script)
    }
}
