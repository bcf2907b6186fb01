//! A control group for one server process.
//!
//! The group is created below one that this process is in, so that limits on the tests still apply. With cgroup v1 that
//! is always possible. With v2 the parent must enable the controller for its children, so the groups further up are
//! tried as well. Creating a group needs root and a writable `/sys/fs/cgroup`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::id;
use std::sync::atomic::{AtomicU32, Ordering};

const ROOT: &str = "/sys/fs/cgroup";

#[derive(Debug)]
pub struct ControlGroup {
    pub dir: PathBuf,
    pub version: Version,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    One,
    Two,
}

impl ControlGroup {
    pub fn new(controller: &str) -> Result<Self, String> {
        static MADE: AtomicU32 = AtomicU32::new(0);
        let name = format!("quorate-test-{}-{}", id(), MADE.fetch_add(1, Ordering::Relaxed));
        let (parent, version) = parent(controller)?;
        let dir = parent.join(name);
        fs::create_dir(&dir).map_err(|error| format!("make {}: {error}", dir.display()))?;
        Ok(Self { dir, version })
    }

    pub fn write(&self, file: &str, number: u64) -> Result<(), String> {
        let path = self.dir.join(file);
        fs::write(&path, number.to_string()).map_err(|error| format!("write {}: {error}", path.display()))
    }
}

impl Drop for ControlGroup {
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

/// The group below which a group with this controller can be created.
fn parent(controller: &str) -> Result<(PathBuf, Version), String> {
    let groups = fs::read_to_string("/proc/self/cgroup").map_err(|error| format!("read /proc/self/cgroup: {error}"))?;
    let own = |matches: &dyn Fn(&str) -> bool| {
        groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            matches(controllers).then_some(path.trim_start_matches('/'))
        })
    };
    if let Some(path) = own(&|controllers| controllers.split(',').any(|name| name == controller)) {
        let top = Path::new(ROOT).join(controller);
        let seen = Some(top.join(path)).filter(|own| own.is_dir());
        return Ok((seen.unwrap_or(top), Version::One));
    }
    let path = own(&str::is_empty).ok_or("this process is in no control group")?;
    let own = Path::new(ROOT).join(path);
    let hands_down = |group: &&Path| {
        let controllers = fs::read_to_string(group.join("cgroup.subtree_control")).unwrap_or_default();
        controllers.split_whitespace().any(|name| name == controller)
    };
    let mut above = own.ancestors().take_while(|group| group.starts_with(ROOT));
    let group = above.find(hands_down).ok_or(format!(
        "no parent control group enables the {controller} controller for its children"
    ))?;
    Ok((group.to_owned(), Version::Two))
}
