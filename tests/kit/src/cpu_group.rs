//! A control group with a CPU limit, as the kernel sees a container with one.

use crate::Node;
use crate::control_group::{ControlGroup, Version};

/// The kernel's default, which Kubernetes keeps.
const PERIOD_US: u64 = 100_000;

#[derive(Debug)]
pub struct CpuGroup(ControlGroup);

impl CpuGroup {
    /// Creates a group that gets `percent` of a core, or returns why that is not possible here.
    pub fn with_limit(percent: u64) -> Result<Self, String> {
        let group = ControlGroup::new("cpu")?;
        let file = match group.version {
            Version::One => "cpu.cfs_quota_us",
            Version::Two => "cpu.max",
        };
        group.write(file, PERIOD_US * percent / 100)?;
        Ok(Self(group))
    }

    /// Moves a running server into the group, so that its start is not slow.
    pub fn add(&self, node: &Node) {
        let pid = node.pid().as_raw_nonzero().get();
        self.0.write("cgroup.procs", pid as u64).unwrap();
    }
}
