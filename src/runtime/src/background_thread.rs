//! Runs large background work on its own low-priority thread, so that it does not delay client requests.

use quorate_os::thread::{self, Priority};
use tokio::sync::oneshot;

/// Niceness of the threads. On a busy machine such a thread still gets about a ninth of the CPU time of a normal one.
const NICE: i32 = 10;

/// Runs `work` on a new thread and sends its result to the receiver. The receiver gets an error if `work` panicked or
/// the thread could not start. Dropping the receiver does not stop `work`.
pub fn spawn<T: Send + 'static>(name: &str, work: impl FnOnce() -> T + Send + 'static) -> oneshot::Receiver<T> {
    let (sender, receiver) = oneshot::channel();
    let run = move || {
        // If this fails, the work runs at normal priority.
        let _ = thread::set_priority(Priority::Nice(NICE));
        let _ = sender.send(work());
    };
    if let Err(error) = std::thread::Builder::new().name(name.to_owned()).spawn(run) {
        tracing::warn!(name, %error, "could not start a background thread");
    }
    receiver
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_runs_at_low_priority() {
        let before = thread::priority();
        let expected = match before {
            Some(Priority::Nice(nice)) => Some(Priority::Nice(NICE.max(nice))),
            other => other,
        };
        assert_eq!(spawn("bulk", thread::priority).blocking_recv(), Ok(expected));
        assert_eq!(thread::priority(), before, "the caller's niceness stays");
    }

    #[test]
    fn a_panic_is_reported() {
        let receiver = spawn("bulk", || panic!("on purpose"));
        assert!(receiver.blocking_recv().is_err());
    }
}
