//! `quorate` as the entry point of a container image.
//!
//! etcd's image has no entry point, so its users name a program: `docker run IMAGE etcd --name=a`, or
//! `docker run IMAGE etcdctl version`. Our image passes those words to `quorate`, and has no shell that could dispatch
//! them.

use std::ffi::OsStr;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};

/// A shell's exit status for a missing program.
const NOT_FOUND: u8 = 127;

/// Replaces the process with the program of the image that the first argument names.
///
/// Returns `None` if the argument names no such program, and an exit code if the program can't be started.
pub fn exec_named_program() -> Option<ExitCode> {
    let mut args = std::env::args_os();
    let own_name = args.next()?;
    let command = args.next()?;
    // etcd refuses `etcd etcd`.
    if program_name(&own_name) == Some("etcd") {
        return None;
    }
    let program = match program_name(&command)? {
        "etcd" | "quorate" => std::env::current_exe(),
        "etcdctl" | "etcdutl" | "quoratectl" => std::env::current_exe().map(|own| own.with_file_name("quoratectl")),
        _ => return None,
    };
    let error = match program {
        Ok(program) => Command::new(program).arg0(&command).args(args).exec(),
        Err(error) => error,
    };
    eprintln!("quorate: start {}: {error}", command.display());
    Some(ExitCode::from(NOT_FOUND))
}

/// `None` for a flag, because `--data-dir=/var/lib/etcd` also ends with the name of a program.
fn program_name(argument: &OsStr) -> Option<&str> {
    let path = argument.to_str().filter(|text| !text.starts_with('-'))?;
    Path::new(path).file_name()?.to_str()
}
