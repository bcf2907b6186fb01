//! All calls and files that only Linux has, each with a portable fallback. No other package depends on the target
//! system.
//!
//! * [`fs`]: copy-on-write, direct I/O, holes, preallocation, gradual freeing of removed files.
//! * [`clock`]: a monotonic clock that counts suspends.
//! * [`thread`]: scheduling priorities, and the time that threads wait for a CPU.
//! * [`machine`]: memory limits, and the description of the machine.
//! * [`process`]: statistics and limits of this process.
//! * [`other_process`]: the settings and surroundings of a running program.
//! * [`usage`]: CPU time and memory of any process.
//! * [`exec`]: replaces this process without losing a signal.
//! * [`signals`]: the signals that this process ignores.
//! * [`systemd`]: the sockets for notifications and for the journal.
//! * [`tcp`]: a limit on the time that sent bytes stay unacknowledged.
//! * [`nss`]: host name lookups of statically linked programs.
//! * `dns`: SRV records, the names of an address, and whether a name really has none.
//!
//! [`atomic_file`] replaces files and [`hosts`] resolves host names, in the same way on every system.
//!
//! The other modules state the contracts. `linux` and `portable` implement the same functions, and the build selects one of
//! them. On Linux the tests run against both.
//!
//! Syncs need no fallback: on macOS, `File::sync_all` and `File::sync_data` use `F_FULLFSYNC`. Never call `fsync`
//! directly, because there it leaves the data in the drive's cache.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod atomic_file;
pub mod clock;
#[cfg(feature = "dns")]
pub mod dns;
pub mod exec;
pub mod fs;
pub mod hosts;
pub mod machine;
pub mod nss;
pub mod other_process;
pub mod process;
pub mod signals;
pub mod systemd;
pub mod tcp;
pub mod thread;
pub mod usage;

#[cfg(target_os = "linux")]
#[cfg_attr(feature = "portable", allow(dead_code, unused_imports))]
mod linux;
#[cfg_attr(
    target_os = "linux",
    allow(dead_code, reason = "Linux needs only some of the fallbacks")
)]
mod portable;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
use linux as sys;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
use portable as sys;

#[cfg(test)]
mod conformance;
