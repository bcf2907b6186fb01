//! What `quoratectl` does beside the commands of etcdctl, with real members on both sides.
//!
//! - [`offline`]: the data directory of a stopped member is checked, mended and made smaller;
//! - [`repair`]: a lost log or identity; [`owner`]: the same commands, run by root;
//! - [`moving`]: keys go from one running cluster to another; [`guards`]: that destroys nothing;
//! - [`comfort`]: status, templates, measurements, completions;
//! - [`confd`]: templates behave as in confd; [`messages`]: help, errors and member names;
//! - [`turns`]: locks, elections, mirrors and snapshots.

mod comfort;
mod confd;
mod guards;
mod messages;
mod moving;
mod offline;
mod owner;
mod repair;
mod turns;

use std::process::{Command, Output};

/// Runs the program to its end. Returns whether it succeeded, and all that it said.
fn call(arguments: &[&str]) -> (bool, String) {
    let ended = program(arguments).output().unwrap();
    (ended.status.success(), said(&ended))
}

fn program(arguments: &[&str]) -> Command {
    let mut command = Command::new(quorate_kit::binary::program(env!("CARGO_BIN_EXE_quoratectl")));
    command.args(arguments);
    command
}

fn said(ended: &Output) -> String {
    let all = [&ended.stdout[..], &ended.stderr].concat();
    String::from_utf8(all).unwrap()
}

pub fn ok(arguments: &[&str]) -> String {
    let (done, said) = call(arguments);
    assert!(done, "{arguments:?}: {said}");
    said
}

pub fn fails(arguments: &[&str]) -> String {
    let (done, said) = call(arguments);
    assert!(!done, "{arguments:?}: {said}");
    said
}
