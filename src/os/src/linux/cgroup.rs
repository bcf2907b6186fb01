//! Finds the memory limit of the process's control groups, versions 1 and 2.
//!
//! The process's own group and each group above it can have a limit. The lowest one applies: a pod may have less memory
//! than the sum of its containers. A container sees its own group as the root of the mount, but `/proc/self/cgroup` may
//! give the path that the group has on the host.

use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

/// Files that hold a group's limits. `memory.high` counts as a limit, too, because above it the kernel pauses the
/// process for a long time at every allocation.
const VERSION_2: [&str; 2] = ["memory.max", "memory.high"];
const VERSION_1: [&str; 1] = ["memory.limit_in_bytes"];

/// The lowest limit of a process, read from the file system at `root`. `None` if no group has one. `process` is a
/// number, or `self`.
pub(super) fn limit(root: &Path, process: &str) -> Option<u64> {
    let groups = fs::read_to_string(root.join(format!("proc/{process}/cgroup"))).ok()?;
    let mounts = fs::read_to_string(root.join("proc/self/mountinfo")).ok()?;
    let mounts: Vec<Mount> = mounts.lines().filter_map(Mount::parse).collect();
    let limits = groups.lines().filter_map(|line| {
        // id : controllers : path
        let mut parts = line.splitn(3, ':').skip(1);
        let controllers = parts.next()?;
        let path = Path::new(parts.next()?);
        let is_memory = controllers.split(',').any(|name| name == "memory");
        let files = match controllers {
            "" => &VERSION_2[..],
            _ if is_memory => &VERSION_1[..],
            _ => return None,
        };
        let mount = mounts.iter().find(|mount| mount.is_unified == controllers.is_empty())?;
        mount.limit(root, path, files)
    });
    limits.min()
}

/// A mounted hierarchy that may have memory limits.
struct Mount {
    /// The group that is visible at `at`, as a path in the hierarchy.
    root: PathBuf,
    /// Mount point.
    at: PathBuf,
    is_unified: bool,
}

impl Mount {
    /// Parses a line of mountinfo: id, parent, device, root, mount point, options, any number of tags, `-`, type,
    /// source, options.
    fn parse(line: &str) -> Option<Self> {
        let (mount, system) = line.split_once(" - ")?;
        let mut mount = mount.split(' ').skip(3);
        let root = unescape(mount.next()?);
        let at = unescape(mount.next()?);
        let mut system = system.split(' ');
        let is_unified = match system.next()? {
            "cgroup2" => true,
            "cgroup" if system.nth(1)?.split(',').any(|option| option == "memory") => false,
            _ => return None,
        };
        Some(Self { root, at, is_unified })
    }

    fn limit(&self, root: &Path, group: &Path, files: &[&str]) -> Option<u64> {
        let top = root.join(self.at.strip_prefix("/").ok()?);
        // If `group` is not below the mounted group, it is the host's path for the process's own group, which is
        // mounted here.
        let own = group
            .strip_prefix(&self.root)
            .map_or(top.clone(), |below| top.join(below));
        let groups = own.ancestors().take_while(|group| group.starts_with(&top));
        let limits = groups.flat_map(|group| files.iter().filter_map(|file| read(&group.join(file))));
        limits.min()
    }
}

/// Reads a number of bytes. Returns `None` for `max`, which means no limit.
fn read(file: &Path) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

/// Decodes a path of mountinfo, in which blanks and some other bytes are written as `\` and three octal digits.
fn unescape(text: &str) -> PathBuf {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((&first, after)) = rest.split_first() {
        let octal = after.get(..3).filter(|_| first == b'\\');
        let code = octal.and_then(|digits| u8::from_str_radix(std::str::from_utf8(digits).ok()?, 8).ok());
        bytes.push(code.unwrap_or(first));
        rest = if code.is_some() { &after[3..] } else { after };
    }
    OsString::from_vec(bytes).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNT_V1: &str = "36 23 0:33 /docker/ab /sys/fs/cgroup/memory rw,relatime master:3 - cgroup cgroup rw,memory";
    const MOUNT_V2: &str = "30 23 0:27 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw,nsdelegate";

    fn limit_with(files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        limit(root.path(), "self")
    }

    #[test]
    fn version_2_in_a_container() {
        let group = |max, high| {
            limit_with(&[
                ("proc/self/cgroup", "0::/\n"),
                ("proc/self/mountinfo", MOUNT_V2),
                ("sys/fs/cgroup/memory.max", max),
                ("sys/fs/cgroup/memory.high", high),
            ])
        };
        assert_eq!(group("134217728\n", "max\n"), Some(128 << 20));
        assert_eq!(group("134217728\n", "104857600\n"), Some(100 << 20));
        assert_eq!(group("max\n", "max\n"), None);
        assert_eq!(group("99999999999999\n", "max\n"), Some(99_999_999_999_999));
    }

    #[test]
    fn the_tightest_of_nested_groups_holds() {
        let nested = |outer, inner| {
            limit_with(&[
                ("proc/self/cgroup", "0::/pod.slice/own.scope\n"),
                ("proc/self/mountinfo", MOUNT_V2),
                ("sys/fs/cgroup/pod.slice/memory.max", outer),
                ("sys/fs/cgroup/pod.slice/own.scope/memory.max", inner),
            ])
        };
        assert_eq!(nested("1000000", "2000000"), Some(1_000_000));
        assert_eq!(nested("2000000", "1000000"), Some(1_000_000));
        assert_eq!(nested("1000000", "max"), Some(1_000_000));
    }

    #[test]
    fn version_1_in_a_container_that_sees_the_hosts_path() {
        let group = |path: &str, limit| {
            limit_with(&[
                (
                    "proc/self/cgroup",
                    &format!("5:cpu,cpuacct:/docker/ab\n4:memory:{path}\n0::/\n"),
                ),
                ("proc/self/mountinfo", MOUNT_V1),
                ("sys/fs/cgroup/memory/memory.limit_in_bytes", limit),
            ])
        };
        assert_eq!(group("/docker/ab", "67108864\n"), Some(64 << 20));
        assert_eq!(group("/elsewhere", "67108864\n"), Some(64 << 20));
        assert_eq!(
            group("/docker/ab", "9223372036854771712\n"),
            Some(9_223_372_036_854_771_712)
        );
    }

    #[test]
    fn both_versions_at_once() {
        let unified = "42 32 0:39 / /sys/fs/cgroup/uni\\040fied rw - cgroup2 cgroup2 rw";
        let files = |name| {
            limit_with(&[
                ("proc/self/cgroup", "4:memory:/docker/ab/own\n0::/own\n"),
                ("proc/self/mountinfo", &format!("{MOUNT_V1}\n{unified}\n")),
                (name, "67108864"),
            ])
        };
        let limited = Some(64 << 20);
        assert_eq!(files("sys/fs/cgroup/memory/own/memory.limit_in_bytes"), limited);
        assert_eq!(files("sys/fs/cgroup/uni fied/own/memory.max"), limited);
        assert_eq!(files("sys/fs/cgroup/memory/other/memory.limit_in_bytes"), None);
    }
}
