//! A panic aborts the process in every build.
//!
//! The release profile has `panic = "abort"`. A debug build would unwind one task and go on, so a test could pass on a
//! panic that kills the released program.

/// Aborts the process after the current panic hook has run.
pub fn abort_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::abort();
    }));
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;

    use rustix::process::Signal;

    #[test]
    fn a_panic_in_any_thread_aborts() {
        const CHILD: &str = "QUORATE_TEST_PANIC";
        if std::env::var_os(CHILD).is_some() {
            super::abort_on_panic();
            let _ = std::thread::spawn(|| panic!("on purpose")).join();
            return;
        }
        let dir = tempfile::tempdir().unwrap(); // for a core file
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args(["--nocapture", "a_panic_in_any_thread_aborts"]);
        let output = child.env(CHILD, "1").current_dir(dir.path()).output().unwrap();
        assert_eq!(output.status.signal(), Some(Signal::ABORT.as_raw()));
        assert!(String::from_utf8_lossy(&output.stderr).contains("on purpose"));
    }
}
