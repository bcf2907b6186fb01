//! File systems that a test mounts for itself. This needs root, and in a container CAP_SYS_ADMIN.

use std::ffi::OsString;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Output};

const NEEDS: &str = "this test mounts file systems and needs CAP_SYS_ADMIN: run it as root, in a container with \
                     --cap-add=SYS_ADMIN";

/// A small file system in memory. It is unmounted on drop.
pub struct Tmpfs<'a>(&'a Path);

impl<'a> Tmpfs<'a> {
    pub fn mount(at: &'a Path, mib: u32) -> Self {
        let size = format!("size={mib}m,mode=700");
        let done = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &size, "tmpfs"])
            .arg(at)
            .output()
            .unwrap();
        assert_mounted(&done);
        Self(at)
    }
}

impl Drop for Tmpfs<'_> {
    fn drop(&mut self) {
        // Unmount lazily, because a server that was just killed may still use it.
        let _ = Command::new("umount").arg("-l").arg(self.0).status();
    }
}

fn assert_mounted(done: &Output) {
    let why = String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success(), "{NEEDS} (mount said: {})", why.trim_end());
}

/// An ext4 file system in a file, whose writes can be made to hang. It is unmounted on drop. It needs loop devices.
pub struct Freezable<'a> {
    at: &'a Path,
    frozen: std::cell::Cell<bool>,
}

impl<'a> Freezable<'a> {
    pub fn mount(file: &Path, at: &'a Path, mib: u64) -> Self {
        std::fs::File::create(file).unwrap().set_len(mib << 20).unwrap();
        let made = Command::new("mkfs.ext4").arg("-q").arg(file).output().unwrap();
        assert_mounted(&made);
        let done = Command::new("mount").args(["-o", "loop"]).arg(file).arg(at).output();
        assert_mounted(&done.unwrap());
        Self {
            at,
            frozen: std::cell::Cell::new(false),
        }
    }

    /// Makes all writes and syncs wait until [`Self::thaw`].
    pub fn freeze(&self) {
        self.set("-f");
        self.frozen.set(true);
    }

    pub fn thaw(&self) {
        self.frozen.set(false);
        self.set("-u");
    }

    fn set(&self, flag: &str) {
        let done = Command::new("fsfreeze").arg(flag).arg(self.at).output().unwrap();
        let why = String::from_utf8_lossy(&done.stderr);
        assert!(done.status.success(), "fsfreeze {flag}: {}", why.trim_end());
    }
}

impl Drop for Freezable<'_> {
    fn drop(&mut self) {
        // A frozen file system would stay for ever, and so would the processes that wait for it.
        if self.frozen.get() {
            let _ = Command::new("fsfreeze").arg("-u").arg(self.at).status();
        }
        let _ = Command::new("umount").arg("-l").arg(self.at).status();
    }
}

/// A small file system in a file, of a kind that the kernel may lack. It is unmounted on drop.
pub struct Image<'a>(&'a Path);

impl<'a> Image<'a> {
    /// Returns `None` if the kernel does not support this kind.
    pub fn mount(kind: &str, file: &Path, at: &'a Path, mib: u64) -> Option<Self> {
        std::fs::File::create(file).unwrap().set_len(mib << 20).unwrap();
        let made = Command::new(format!("mkfs.{kind}"))
            .arg("-q")
            .arg(file)
            .output()
            .unwrap();
        assert_mounted(&made);
        let mut mount = Command::new("mount");
        let done = mount.args(["-t", kind, "-o", "loop"]).arg(file).arg(at).output();
        let done = done.unwrap();
        if String::from_utf8_lossy(&done.stderr).contains("unknown filesystem type") {
            return None;
        }
        assert_mounted(&done);
        Some(Self(at))
    }
}

impl Drop for Image<'_> {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.0).status();
    }
}

/// A directory that is mounted onto itself, and fixes the owner or the mode of its files. It is unmounted on drop.
pub struct Bindfs<'a>(&'a Path);

impl<'a> Bindfs<'a> {
    pub fn mount(at: &'a Path, flags: &[&str]) -> Self {
        assert_mounted(&Command::new("bindfs").args(flags).args([at, at]).output().unwrap());
        Self(at)
    }
}

impl Drop for Bindfs<'_> {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.0).status();
    }
}

/// A command prefix that runs a program in a mount namespace in which `dir` is read-only.
pub fn read_only(dir: &Path) -> Vec<OsString> {
    let script = r#"mount --bind "$1" "$1" && mount -o remount,bind,ro "$1" && shift && exec "$@""#;
    let tried = Command::new("unshare")
        .args(["-m", "sh", "-c", script, "sh"])
        .arg(dir)
        .arg("true")
        .output()
        .unwrap();
    assert_mounted(&tried);
    let mut words: Vec<OsString> = ["unshare", "-m", "sh", "-c", script, "sh"].map(OsString::from).into();
    words.push(dir.into());
    words
}

/// Appends to `path` until the file system is completely full.
pub fn fill_up(path: &Path) {
    let mut file = std::fs::File::options().create(true).append(true).open(path).unwrap();
    let mut size = 1 << 20;
    let block = vec![0; size];
    while size > 0 {
        match file.write(&block[..size]) {
            Ok(written) if written > 0 => {}
            _ => size /= 2,
        }
    }
}
