//! Waits for the signals that stop a command gracefully.

use std::future::poll_fn;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::Poll;

use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// No command has asked for Ctrl-C and SIGTERM yet.
static ARE_UNHANDLED: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| Arc::new(true.into()));

/// Lets Ctrl-C and SIGTERM end a container's first process, for which the kernel drops signals without a handler.
pub fn end_first_process_on_signals() {
    if std::process::id() == 1 {
        for signal in [SIGINT, SIGTERM] {
            // It fails only for signals that no process can handle.
            let _ = signal_hook::flag::register_conditional_shutdown(signal, 128 + signal, ARE_UNHANDLED.clone());
        }
    }
}

/// Ctrl-C and SIGTERM.
pub struct StopSignal(Signal, Signal);

impl StopSignal {
    pub fn new() -> io::Result<Self> {
        let signals = Self(signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        ARE_UNHANDLED.store(false, Ordering::SeqCst);
        Ok(signals)
    }

    pub async fn received(&mut self) {
        tokio::select! {
            _ = self.0.recv() => {}
            _ = self.1.recv() => {}
        }
    }
}

/// Ctrl-\, and SIGHUP unless the command runs under `nohup`.
pub struct AbortSignal(Vec<Signal>);

impl AbortSignal {
    pub fn new() -> io::Result<Self> {
        let mut signals = vec![signal(SignalKind::from_raw(SIGQUIT))?];
        if !quorate_os::signals::is_ignored(SIGHUP) {
            signals.push(signal(SignalKind::hangup())?);
        }
        Ok(Self(signals))
    }

    pub async fn received(&mut self) {
        poll_fn(|context| {
            let has_arrived = self.0.iter_mut().any(|signal| signal.poll_recv(context).is_ready());
            if has_arrived { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}
