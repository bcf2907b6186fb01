//! Waits until a server has written the lines that it has logged.
//!
//! Our server hands each line to a thread named `log`, so a response can overtake the line that describes it. That
//! thread sleeps only when it has nothing to write.

use std::path::Path;
use std::time::{Duration, Instant};

/// Ends the wait for a server that logs without a pause.
const LIMIT: Duration = Duration::from_secs(2);

/// Returns at once for another server, and on a system without `/proc`.
pub fn wait_until_idle(pid: u32) {
    let Ok(threads) = std::fs::read_dir(format!("/proc/{pid}/task")) else {
        return;
    };
    let deadline = Instant::now() + LIMIT;
    for thread in threads.flatten() {
        while is_writing(&thread.path()) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

fn is_writing(thread: &Path) -> bool {
    let stat = std::fs::read_to_string(thread.join("stat")).unwrap_or_default();
    // The thread is runnable, or waits for the disk.
    stat.contains(" (log) R ") || stat.contains(" (log) D ")
}
