//! A control group with a memory limit for one server process, as the kernel sees a container with a limit.
//!
//! The group is created below one that this process is in, so that limits on the tests still apply. With cgroup v1 that
//! is always possible. With v2 the parent must enable the memory controller for its children, so the groups further up
//! are tried as well. Creating a group needs root and a writable `/sys/fs/cgroup`.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::id;
use std::sync::atomic::{AtomicU32, Ordering};

const ROOT: &str = "/sys/fs/cgroup";

#[derive(Debug)]
pub struct MemoryGroup {
    dir: PathBuf,
    version: Version,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    One,
    Sides,
}

impl MemoryGroup {
    /// Creates a group with a limit of `bytes`, or returns why that is not possible here.
    pub fn with_limit(bytes: u64) -> Result<Self, String> {
        static MADE: AtomicU32 = AtomicU32::new(0);
        let name = format!("quorate-test-{}-{}", id(), MADE.fetch_add(1, Ordering::Relaxed));
        let (parent, version) = parent()?;
        let group = Self {
            dir: parent.join(name),
            version,
        };
        fs::create_dir(&group.dir).map_err(|error| format!("make {}: {error}", group.dir.display()))?;
        let limit = match version {
            Version::One => "memory.limit_in_bytes",
            Version::Sides => "memory.max",
        };
        group.write(limit, bytes)?;
        if version == Version::Sides {
            // Ignore an error, because the file is missing if the kernel has no swap accounting.
            let _ = group.write("memory.swap.max", 0);
        }
        Ok(group)
    }

    fn write(&self, file: &str, number: u64) -> Result<(), String> {
        let path = self.dir.join(file);
        fs::write(&path, number.to_string()).map_err(|error| format!("write {}: {error}", path.display()))
    }

    /// A command that starts a program inside the group, for [`crate::Config::wrapper`].
    pub fn wrapper(&self) -> Vec<OsString> {
        let enter = r#"echo $$ > "$0" && exec "$@""#;
        let processes = self.dir.join("cgroup.procs");
        vec!["sh".into(), "-c".into(), enter.into(), processes.into()]
    }

    /// The number of processes that the kernel killed because the group exceeded its limit.
    pub fn kills(&self) -> u64 {
        let file = match self.version {
            Version::One => "memory.oom_control",
            Version::Sides => "memory.events",
        };
        let text = fs::read_to_string(self.dir.join(file)).unwrap();
        let count = text.lines().find_map(|line| line.strip_prefix("oom_kill "));
        count.map_or(0, |count| count.trim().parse().unwrap())
    }
}

impl Drop for MemoryGroup {
    fn drop(&mut self) {
        // The kernel may need a moment to remove a process that was just killed from the group.
        for _ in 0..100 {
            if fs::remove_dir(&self.dir).is_ok() {
                return;
            }
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        eprintln!("could not remove {}: a process is still in it", self.dir.display());
    }
}

/// The group below which a group with a memory limit can be created.
fn parent() -> Result<(PathBuf, Version), String> {
    let groups = fs::read_to_string("/proc/self/cgroup").map_err(|error| format!("read /proc/self/cgroup: {error}"))?;
    let own = |is_memory: fn(&str) -> bool| {
        groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            is_memory(controllers).then_some(path.trim_start_matches('/'))
        })
    };
    if let Some(path) = own(|controllers| controllers.split(',').any(|name| name == "memory")) {
        let top = Path::new(ROOT).join("memory");
        let seen = Some(top.join(path)).filter(|own| own.is_dir());
        return Ok((seen.unwrap_or(top), Version::One));
    }
    let path = own(str::is_empty).ok_or("this process is in no control group")?;
    let own = Path::new(ROOT).join(path);
    let hands_down = |group: &&Path| {
        let controllers = fs::read_to_string(group.join("cgroup.subtree_control")).unwrap_or_default();
        controllers.split_whitespace().any(|name| name == "memory")
    };
    let mut above = own.ancestors().take_while(|group| group.starts_with(ROOT));
    let group = above
        .find(hands_down)
        .ok_or("no parent control group enables the memory controller for its children")?;
    Ok((group.to_owned(), Version::Sides))
}
