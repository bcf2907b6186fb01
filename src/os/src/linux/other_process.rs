//! Reads another process in `/proc`, and takes over its surroundings.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::process::{Gid, Uid, chroot, fchdir, geteuid};
use rustix::thread::{self, CapabilitySet, LinkNameSpaceType};

use super::cgroup;
use crate::other_process::{Process, TcpConnection};

/// The state of a connection in `/proc/net/tcp`.
const ESTABLISHED: &str = "01";

fn directory(pid: u32) -> PathBuf {
    format!("/proc/{pid}").into()
}

/// Reads a file of texts that each end with a zero byte.
fn texts(path: &Path) -> io::Result<Vec<OsString>> {
    let bytes = fs::read(path)?;
    let texts = bytes.split_inclusive(|byte| *byte == 0);
    let without_zero = |text: &[u8]| OsStr::from_bytes(text.strip_suffix(&[0]).unwrap_or(text)).to_owned();
    Ok(texts.map(without_zero).collect())
}

/// The numbers in the line that begins with `label`.
fn numbers<T: std::str::FromStr>(text: &str, label: &str) -> Vec<T> {
    let line = text.lines().find_map(|line| line.strip_prefix(label));
    let words = line.unwrap_or_default().split_whitespace();
    words.filter_map(|word| word.parse().ok()).collect()
}

pub fn inspect_process(pid: u32) -> io::Result<Process> {
    let directory = directory(pid);
    let descriptors = fs::read_dir(directory.join("fd"))?;
    // A descriptor may be closed meanwhile.
    let open_files = descriptors.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
    let limits = fs::read_to_string(directory.join("limits"))?;
    Ok(Process {
        arguments: texts(&directory.join("cmdline"))?,
        open_files: open_files.collect(),
        open_files_max: numbers(&limits, "Max open files").get(1).copied(),
        cgroup_memory_bytes: cgroup::limit(Path::new("/"), &pid.to_string()),
    })
}

pub fn imitate_process(pid: u32) -> io::Result<()> {
    // Namespaces, ids and the environment belong to the whole process only while it has one thread.
    if numbers::<u32>(&fs::read_to_string("/proc/self/status")?, "Threads:") != [1] {
        return Err(io::Error::other("this process has several threads"));
    }
    let directory = directory(pid);
    let status = fs::read_to_string(directory.join("status"))?;
    let variables = texts(&directory.join("environ"))?;
    let root = File::open(directory.join("root"))?;
    let working_directory = File::open(directory.join("cwd"))?;
    let is_shared = |name: &str| -> io::Result<bool> {
        let theirs = directory.join(name).metadata()?;
        let ours = Path::new("/proc/self").join(name).metadata()?;
        Ok((theirs.dev(), theirs.ino()) == (ours.dev(), ours.ino()))
    };
    // In another user namespace, capabilities count only for its own files.
    let capabilities = is_shared("ns/user")?.then(|| effective_capabilities(&status)).flatten();
    if !is_shared("ns/net")? {
        let network = File::open(directory.join("ns/net"))?;
        thread::move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))?;
    }
    if !is_shared("ns/mnt")? || !is_shared("root")? {
        // Paths below this root cross the other process's mounts, and not ours.
        fchdir(&root)?;
        chroot(".")?;
    }
    fchdir(&working_directory)?;
    thread::set_keep_capabilities(capabilities.is_some())?;
    take_ids(&status)?;
    if let Some(theirs) = capabilities {
        let mut sets = thread::capabilities(None)?;
        sets.permitted &= theirs;
        sets.effective = sets.permitted;
        thread::set_capabilities(None, sets)?;
    }
    replace_environment(&variables);
    Ok(())
}

fn effective_capabilities(status: &str) -> Option<CapabilitySet> {
    let bits = status.lines().find_map(|line| line.strip_prefix("CapEff:"))?;
    Some(CapabilitySet::from_bits_retain(
        u64::from_str_radix(bits.trim(), 16).ok()?,
    ))
}

fn take_ids(status: &str) -> io::Result<()> {
    let effective = |label| numbers::<u32>(status, label).get(1).copied();
    let (user, group) = effective("Uid:")
        .zip(effective("Gid:"))
        .ok_or(io::ErrorKind::InvalidData)?;
    let user = Uid::from_raw(user);
    if user == geteuid() {
        return Ok(());
    }
    let groups = Vec::from_iter(numbers(status, "Groups:").into_iter().map(Gid::from_raw));
    thread::set_thread_groups(&groups)?;
    thread::set_thread_gid(Gid::from_raw(group))?;
    Ok(thread::set_thread_uid(user)?)
}

/// The caller has checked that the process has one thread.
#[allow(unsafe_code)]
fn replace_environment(variables: &[OsString]) {
    // SAFETY: no other thread exists that could read the environment.
    unsafe { libc::clearenv() };
    for variable in variables {
        let bytes = variable.as_bytes();
        if let Some(equals @ 1..) = bytes.iter().position(|byte| *byte == b'=') {
            let name = OsStr::from_bytes(&bytes[..equals]);
            // SAFETY: the process still has one thread.
            unsafe { std::env::set_var(name, OsStr::from_bytes(&bytes[equals + 1..])) };
        }
    }
}

pub fn tcp_connections(pid: u32) -> io::Result<Vec<TcpConnection>> {
    let net = directory(pid).join("net");
    // A kernel without IPv6 lacks the second file.
    let tables = fs::read_to_string(net.join("tcp"))? + &fs::read_to_string(net.join("tcp6")).unwrap_or_default();
    Ok(tables.lines().filter_map(established).collect())
}

fn established(line: &str) -> Option<TcpConnection> {
    let mut words = line.split_whitespace().skip(1);
    let local = socket_address(words.next()?)?;
    let remote = socket_address(words.next()?)?;
    (words.next()? == ESTABLISHED).then_some(TcpConnection { local, remote })
}

/// The kernel prints an address as hexadecimal words of 32 bits, each in the machine's byte order.
fn socket_address(text: &str) -> Option<SocketAddr> {
    let (address, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..address.len()).step_by(8) {
        bytes.extend(
            u32::from_str_radix(address.get(start..start + 8)?, 16)
                .ok()?
                .to_ne_bytes(),
        );
    }
    let address = match <[u8; 4]>::try_from(&bytes[..]) {
        Ok(version_4) => IpAddr::from(version_4),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical(),
    };
    Some(SocketAddr::new(address, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_process_shows_its_arguments_files_and_connections() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let process = inspect_process(std::process::id()).unwrap();
        assert_eq!(process.arguments, Vec::from_iter(std::env::args_os()));
        assert!(process.open_files.contains(&file.path().canonicalize().unwrap()));
        let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
        assert_eq!(process.open_files_max, limit.maximum);

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let local = listener.local_addr().unwrap();
        let _client = TcpStream::connect(local).unwrap();
        let (_server, remote) = listener.accept().unwrap();
        let connections = tcp_connections(std::process::id()).unwrap();
        assert!(connections.contains(&TcpConnection { local, remote }));
    }

    #[test]
    #[cfg(target_endian = "little")]
    fn an_ipv4_peer_of_an_ipv6_socket_has_its_ipv4_address() {
        let found = socket_address("0000000000000000FFFF00000300000A:094C");
        assert_eq!(found, "10.0.0.3:2380".parse().ok());
    }
}
