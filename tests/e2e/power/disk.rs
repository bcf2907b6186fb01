//! A file system that loses its unsynced data when its power is cut. `disk.py` owns it, because the call that shuts
//! ext4 down would need unsafe code here.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

const SCRIPT: &str = include_str!("disk.py");

/// What becomes of the data that is not synced.
#[derive(Clone, Copy, Debug)]
pub enum Unsynced {
    Lost,
    /// The seed selects pages that reach the disk. The others are lost.
    Torn(u64),
}

/// It is unmounted on drop. Its image stays.
pub struct Disk {
    path: PathBuf,
    script: Child,
    replies: BufReader<ChildStdout>,
}

impl Disk {
    /// Creates the directory `path`, and the image beside it.
    pub fn mount(path: PathBuf) -> Self {
        let mut script = Command::new("python3")
            .args(["-c", SCRIPT])
            .args([&path.with_extension("ext4"), &path])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let replies = BufReader::new(script.stdout.take().unwrap());
        let mut disk = Self { path, script, replies };
        disk.wait();
        disk
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns at once, so that several disks lose power together. [`Self::remount`] must follow.
    pub fn cut(&mut self, unsynced: Unsynced) {
        match unsynced {
            Unsynced::Lost => self.send("cut"),
            Unsynced::Torn(seed) => self.send(&format!("tear {seed}")),
        }
    }

    /// Brings the power back. The processes that used the disk must have ended.
    pub fn remount(&mut self) {
        self.wait(); // for the cut
        self.send("remount");
        self.wait();
    }

    fn send(&mut self, command: &str) {
        let input = self.script.stdin.as_mut().unwrap();
        input.write_all(format!("{command}\n").as_bytes()).unwrap();
    }

    fn wait(&mut self) {
        let mut reply = String::new();
        self.replies.read_line(&mut reply).unwrap();
        assert_eq!(reply, "ok\n", "the script of {} has failed", self.path.display());
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // This closes the script's input, so that it unmounts.
        let _ = self.script.wait();
    }
}
