//! Runs `kubectl` and `helm`, as users do.

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

const POLL: Duration = Duration::from_millis(200);

/// Returns what the program printed, or its error message.
pub fn attempt(program: &str, args: &[&str], input: &str) -> Result<String, String> {
    let mut child = Command::new(program)
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap_or_else(|error| panic!("start {program}: {error}"));
    let written = child.stdin.take().unwrap().write_all(input.as_bytes());
    let output = child.wait_with_output().unwrap();
    if output.status.success() {
        written.unwrap();
        return Ok(String::from_utf8(output.stdout).unwrap());
    }
    let message = String::from_utf8_lossy(&output.stderr);
    Err(format!("{program} {}: {}", args.join(" "), message.trim()))
}

/// # Panics
/// When the command fails.
pub fn kubectl(args: &[&str]) -> String {
    attempt("kubectl", args, "").unwrap_or_else(|error| panic!("{error}"))
}

/// # Panics
/// When the command fails.
pub fn helm(args: &[&str]) -> String {
    attempt("helm", args, "").unwrap_or_else(|error| panic!("{error}"))
}

/// The object, or the `List` of objects, that `kubectl get` prints with these arguments.
pub fn get(args: &[&str]) -> Result<Value, String> {
    let text = attempt("kubectl", &[&["get", "-o", "json"], args].concat(), "")?;
    serde_json::from_str(&text).map_err(|error| error.to_string())
}

/// Calls `check` until it returns a value, and returns that with the time that it took.
///
/// # Panics
/// When `limit` has passed. The message has the last error.
pub fn wait_for<T>(what: &str, timeout: Duration, mut check: impl FnMut() -> Result<T, String>) -> (T, Duration) {
    let began = Instant::now();
    loop {
        match check() {
            Ok(value) => return (value, began.elapsed()),
            Err(error) if began.elapsed() > timeout => panic!("waited {timeout:?} for {what}: {error}"),
            Err(_) => std::thread::sleep(POLL),
        }
    }
}
