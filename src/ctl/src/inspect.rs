//! The commands for the service `inspectpb.Inspect` and for the audit log, and the formats that they share.

mod audit;
mod du;
mod limit;
mod log_level;
mod ls;
pub mod quotas;
mod top;

use std::fmt::Write as _;

use anyhow::{Result, anyhow};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_client::{Client, Code, Status};
use serde_json::Value;

pub use self::audit::Audit;
pub use self::du::Du;
pub use self::limit::Limit;
pub use self::log_level::LogLevel;
pub use self::ls::Ls;
pub use self::top::Top;
use crate::common::{Dialect, GlobalFlags, UsageError, runtime};

/// Completes the flags, and runs `command` with a client. Its second argument says whether the output is JSON.
fn with_client(
    global: &mut GlobalFlags,
    command: impl AsyncFnOnce(&GlobalFlags, Client, bool) -> Result<()>,
) -> Result<()> {
    global.fill(Dialect::Quoratectl)?;
    let is_json = match global.write_out.as_deref() {
        None | Some("simple" | "table") => false,
        Some("json") => true,
        Some(other) => return Err(UsageError(format!("--write-out is {other:?}: use simple or json")).into()),
    };
    runtime()?.block_on(async {
        let client = global.client().await?;
        command(global, client, is_json).await
    })
}

fn explain(status: Status) -> anyhow::Error {
    match status.code() {
        Code::Unimplemented => anyhow!("this command needs Quorate 0.5.0 or later, and the server is etcd or older"),
        _ => anyhow!("{}", status.message()),
    }
}

/// A key or a name on one line. Bytes that are not UTF-8 become `\xNN`.
pub fn shown(bytes: &[u8]) -> String {
    let chunks = bytes.utf8_chunks();
    chunks.fold(String::new(), |text, chunk| {
        text + &quorate_pki::text::printable(chunk.valid()) + &chunk.invalid().escape_ascii().to_string()
    })
}

/// Adds the field `name`, or `NAME_base64` for bytes that are not UTF-8.
fn with_bytes(mut object: Value, name: &str, bytes: &[u8]) -> Value {
    match std::str::from_utf8(bytes) {
        Ok(text) => object[name] = text.into(),
        Err(_) => object[format!("{name}_base64")] = STANDARD.encode(bytes).into(),
    }
    object
}

/// JSON in ASCII alone, so that nothing in a key can act on a terminal.
fn json_line(value: &Value) -> String {
    let mut line = String::new();
    for unit in value.to_string().encode_utf16() {
        match u8::try_from(unit) {
            Ok(ascii @ ..0x7f) => line.push(ascii.into()),
            // Writing to a string does not fail.
            _ => drop(write!(line, "\\u{unit:04x}")),
        }
    }
    line + "\n"
}

/// Aligns all columns to the right, except the last, which may be long.
fn table(head: &[&str], rows: Vec<Vec<String>>) -> String {
    let lines = Vec::from_iter([head.iter().map(ToString::to_string).collect()].into_iter().chain(rows));
    let width = |column: usize| lines.iter().map(|line| line[column].chars().count()).max().unwrap_or(0);
    let widths = Vec::from_iter((0..head.len() - 1).map(width).chain([0]));
    let line = |cells: &Vec<String>| {
        let padded = cells.iter().zip(&widths).map(|(cell, width)| format!("{cell:>width$}"));
        Vec::from_iter(padded).join("  ") + "\n"
    };
    lines.iter().map(line).collect()
}
