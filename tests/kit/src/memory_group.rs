//! A control group with a memory limit for one server process, as the kernel sees a container with a limit.

use std::ffi::OsString;
use std::fs;

use crate::control_group::{ControlGroup, Version};

#[derive(Debug)]
pub struct MemoryGroup(ControlGroup);

impl MemoryGroup {
    /// Creates a group with a limit of `bytes`, or returns why that is not possible here.
    pub fn with_limit(bytes: u64) -> Result<Self, String> {
        let group = ControlGroup::new("memory")?;
        if group.version == Version::Two {
            // Ignore an error, because the file is missing if the kernel has no swap accounting.
            let _ = group.write("memory.swap.max", 0);
        }
        let group = Self(group);
        group.set_limit(bytes)?;
        Ok(group)
    }

    pub fn set_limit(&self, bytes: u64) -> Result<(), String> {
        let file = match self.0.version {
            Version::One => "memory.limit_in_bytes",
            Version::Two => "memory.max",
        };
        self.0.write(file, bytes)
    }

    /// A command that starts a program inside the group, for [`crate::Config::wrapper`].
    pub fn wrapper(&self) -> Vec<OsString> {
        let enter = r#"echo $$ > "$0" && exec "$@""#;
        let processes = self.0.dir.join("cgroup.procs");
        vec!["sh".into(), "-c".into(), enter.into(), processes.into()]
    }

    /// The number of processes that the kernel killed because the group exceeded its limit.
    pub fn kills(&self) -> u64 {
        let file = match self.0.version {
            Version::One => "memory.oom_control",
            Version::Two => "memory.events",
        };
        let text = fs::read_to_string(self.0.dir.join(file)).unwrap();
        let count = text.lines().find_map(|line| line.strip_prefix("oom_kill "));
        count.map_or(0, |count| count.trim().parse().unwrap())
    }
}
