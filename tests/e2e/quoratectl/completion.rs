//! Completion scripts in real shells.

use std::fs;
use std::process::Command;

use quorate_kit::tools::{self, require};

use crate::support::TestDir;

/// The real shells complete a command and a flag.
#[test]
fn shells_complete_commands_and_flags() {
    let dir = TestDir::new();
    let bin = dir.path().join("bin");
    fs::create_dir(&bin).unwrap();
    std::os::unix::fs::symlink(
        quorate_kit::binary::program(env!("CARGO_BIN_EXE_quoratectl")),
        bin.join("quoratectl"),
    )
    .unwrap();
    let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap());
    for (shell, script) in [
        (
            "bash",
            r#"source <(quoratectl completion bash)
               COMP_WORDS=(quoratectl mak); COMP_CWORD=1; _quoratectl quoratectl mak quoratectl; echo "${COMPREPLY[@]}"
               COMP_WORDS=(quoratectl get --pref); COMP_CWORD=2; _quoratectl quoratectl --pref get; echo "${COMPREPLY[@]}""#,
        ),
        (
            "fish",
            r#"quoratectl completion fish | source
               complete -C 'quoratectl mak'; complete -C 'quoratectl get --pref'"#,
        ),
        (
            "pwsh",
            r#"quoratectl completion powershell | Out-String | Invoke-Expression
               (TabExpansion2 'quoratectl mak' 14).CompletionMatches.CompletionText
               (TabExpansion2 'quoratectl get --pref' 21).CompletionMatches.CompletionText"#,
        ),
        (
            "zsh",
            r#"autoload -Uz compinit; compinit -u -D; source <(quoratectl completion zsh)
               whence -w _quoratectl; functions _quoratectl | grep -o -- 'make-mirror' | head -1
               functions _quoratectl | grep -o -- '--prefix' | head -1"#,
        ),
    ] {
        let Some(program) = require(tools::program(shell)) else {
            continue;
        };
        let ran = Command::new(program)
            .arg("-c")
            .arg(script)
            .env("PATH", &path)
            .env("HOME", dir.path())
            .env("POWERSHELL_TELEMETRY_OPTOUT", "1")
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&ran.stdout);
        let errors = String::from_utf8_lossy(&ran.stderr);
        assert!(
            printed.contains("make-mirror") && printed.contains("--prefix"),
            "{shell}: {printed}{errors}"
        );
    }
}
