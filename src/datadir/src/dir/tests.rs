use super::*;
use quorate_types::ClusterId;
use quorate_types::MemberId;
use quorate_types::proto::etcdserverpb::Member;
use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::time::Duration;

fn is_new(root: &Path, wal_dir: Option<&Path>) -> Result<bool, Error> {
    Ok(crate::inspect(root, wal_dir)? == crate::Contents::Empty)
}

fn new_record() -> Record {
    Record {
        cluster: ClusterId(0xc1),
        member: MemberId(0x8e9),
        incarnation: 7,
        log_made: false,
        history: History {
            lineage: Some(quorate_types::Lineage(u64::MAX)),
            base: Some(5),
            forked_from: [3, 4].into(),
            forcing: true,
        },
        founded_with: [(u64::MAX, 9)].into(),
        origin: InitialMembers::Joined(vec![
            Member {
                id: 0x8e9,
                peer_ur_ls: vec!["http://10.0.0.1:2380".to_owned()],
                is_learner: true,
                ..Default::default()
            },
            Member {
                id: u64::MAX,
                name: "b".to_owned(),
                peer_ur_ls: vec!["http://10.0.0.2:2380".to_owned()],
                client_ur_ls: vec!["http://10.0.0.2:2379".to_owned()],
                is_learner: false,
            },
        ]),
    }
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Every name below `root`, with its mode.
fn listing(root: &Path) -> Vec<(PathBuf, u32)> {
    let mut seen = vec![(root.to_path_buf(), mode(root))];
    if root.is_dir() {
        for entry in fs::read_dir(root).unwrap() {
            seen.extend(listing(&entry.unwrap().path()));
        }
    }
    seen.sort();
    seen
}

/// CVE-2020-15113: etcd used an existing data directory with a wide mode unchecked.
#[test]
fn data_dir_modes_are_checked_at_start() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path().join("data");
    fs::create_dir(&root).unwrap();
    set_mode(&root, 0o775);
    let dir = DataDir::open(&root, None).unwrap();
    dir.write_record(&new_record()).unwrap();
    dir.count_boot(false).unwrap();
    fs::write(dir.store(), b"data").unwrap();
    fs::write(dir.wal().join("0000000000000001.wal"), b"data").unwrap();
    let wal = dir.wal().to_path_buf();
    drop(dir);

    let dirs = [root.clone(), root.join("member"), wal.clone()];
    let files = [
        root.join("lock"),
        root.join("member/boot"),
        root.join("member/identity.json"),
        root.join("member/store.redb"),
        wal.join("wal.lock"),
        wal.join("0000000000000001.wal"),
    ];
    // A volume mounted with `fsGroup` gets such modes between two starts.
    dirs.iter().for_each(|dir| set_mode(dir, 0o2775));
    files.iter().for_each(|file| set_mode(file, 0o664));
    drop(DataDir::open(&root, None).unwrap());
    for dir in &dirs {
        assert_eq!(mode(dir), 0o700, "{}", dir.display());
    }
    for file in &files {
        assert_eq!(mode(file), 0o600, "{}", file.display());
    }
}

/// CVE-2020-15113: etcd used an existing data directory without checking its owner.
#[test]
fn a_foreign_owner_is_refused() {
    let temp = tempfile::tempdir().unwrap();
    let owner = fs::metadata(temp.path()).unwrap().uid();
    let refused = permissions::check_owner_for(owner + 1, temp.path()).unwrap_err();
    assert!(matches!(refused, Error::Owner { owner: found, user, .. } if found == owner && user == owner + 1));
    permissions::check_owner_for(owner, temp.path()).unwrap();
    permissions::check_owner_for(owner + 1, &temp.path().join("nothing")).unwrap();
}

/// Volumes of containers belong to root. A process may use one that it can write to. A volume of another user is
/// refused.
#[test]
fn a_configured_directory_may_belong_to_root() {
    let temp = tempfile::tempdir().unwrap();
    let owner = fs::metadata(temp.path()).unwrap().uid();
    let refused = |user, may_write: bool| permissions::check_configured_for(user, temp.path(), || may_write).is_err();
    assert!(!refused(owner, false) && !refused(0, false));
    assert!(refused(owner + 1, false));
    assert_eq!(refused(owner + 1, true), owner != 0);
}

/// A directory that holds other files, such as `/tmp`, is not restricted to the member (CVE-2020-15113).
#[test]
fn a_directory_that_is_not_only_a_members_keeps_its_mode() {
    let temp = tempfile::tempdir().unwrap();
    let shared = temp.path().join("tmp");
    fs::create_dir(&shared).unwrap();
    fs::write(shared.join("somebody's"), b"").unwrap();
    set_mode(&shared, 0o777);
    // The mode of the parent directory is left to its owner, too.
    set_mode(temp.path(), 0o777);
    let dir = DataDir::open(&shared, None).unwrap();
    assert_eq!((mode(&shared), mode(temp.path())), (0o777, 0o777));
    assert_eq!((mode(&shared.join("member")), mode(dir.wal())), (0o700, 0o700));
}

#[test]
fn a_fresh_file_system_is_an_empty_directory() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path().join("data");
    let wal = temp.path().join("wal");
    for dir in [&root, &wal] {
        fs::create_dir_all(dir.join("lost+found")).unwrap();
        set_mode(dir, 0o755);
    }
    assert!(is_new(&root, Some(&wal)).unwrap());
    let dir = DataDir::open(&root, Some(&wal)).unwrap();
    assert_eq!(dir.record().unwrap(), None);
    assert_eq!((mode(&root), mode(&wal)), (0o700, 0o700));
}

#[test]
fn the_log_may_lie_in_the_data_directory_itself() {
    let temp = tempfile::tempdir().unwrap();
    let dir = DataDir::open(temp.path(), Some(temp.path())).unwrap();
    assert_eq!(dir.record().unwrap(), None);
    dir.write_record(&new_record()).unwrap();
    assert_eq!(dir.record().unwrap(), Some(new_record()));
}

#[test]
fn identity_is_read_back_and_its_loss_is_noticed() {
    let temp = tempfile::tempdir().unwrap();
    let dir = DataDir::open(temp.path(), None).unwrap();
    assert_eq!(dir.record().unwrap(), None);
    dir.write_record(&new_record()).unwrap();
    assert_eq!(dir.record().unwrap(), Some(new_record()));

    fs::write(dir.store(), b"data").unwrap();
    fs::remove_file(&dir.paths.identity).unwrap();
    assert!(matches!(dir.record(), Err(Error::IdentityLost { .. })));
}

#[test]
fn a_log_that_is_elsewhere_is_not_founded_again() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path().join("data");
    let wal = temp.path().join("wal");
    let dir = DataDir::open(&root, Some(&wal)).unwrap();
    fs::write(wal.join("0000000000000001.wal"), b"data").unwrap();
    dir.write_record(&new_record()).unwrap();
    dir.mark_log_created().unwrap();
    let marked = Record {
        log_made: true,
        ..new_record()
    };
    assert_eq!(dir.record().unwrap(), Some(marked));
    drop(dir);

    let before = listing(temp.path());
    let text = is_new(&root, None).unwrap_err().to_string();
    assert_eq!(DataDir::open(&root, None).unwrap_err().to_string(), text);
    assert_eq!(listing(temp.path()), before);
    let place = root.join("member/wal");
    let wanted = format!(
        "the log of member 8e9 is not in {}: did an earlier start use another --wal-dir?",
        place.display()
    );
    assert_eq!(text, wanted);
}

#[test]
fn a_newer_or_corrupt_identity_is_refused() {
    let temp = tempfile::tempdir().unwrap();
    let dir = DataDir::open(temp.path(), None).unwrap();
    for newer in [
        r#"{"format": 9, "cluster_id": "1", "member_id": "2", "incarnation": "3"}"#,
        r#"{"format": 9, "ids": {"cluster": 1}}"#,
    ] {
        fs::write(&dir.paths.identity, newer).unwrap();
        let refused = dir.record().unwrap_err();
        assert!(matches!(refused, Error::Newer { found: 9, .. }), "{refused}");
        assert!(refused.to_string().contains("newer version"), "{refused}");
    }
    for corrupt in ["{", r#"{"format": 1}"#] {
        fs::write(&dir.paths.identity, corrupt).unwrap();
        assert!(matches!(dir.record(), Err(Error::Corrupt { .. })));
    }
}

#[test]
fn format_1_means_a_single_founder() {
    let temp = tempfile::tempdir().unwrap();
    let dir = DataDir::open(temp.path(), None).unwrap();
    let old = r#"{"format": 1, "cluster_id": "c1", "member_id": "8e9", "incarnation": "7", "log_made": false}"#;
    fs::write(&dir.paths.identity, old).unwrap();
    let wanted = Record {
        origin: InitialMembers::Founded(Vec::new()),
        founded_with: BTreeMap::new(),
        history: History::default(),
        ..new_record()
    };
    assert_eq!(dir.record().unwrap(), Some(wanted));
}

#[test]
fn data_of_etcd_is_not_touched() {
    for (segment, wal_dir) in [
        ("member/snap/db", None),
        ("wal/0000000000000000-0000000000000000.wal", Some("wal")),
    ] {
        let temp = tempfile::tempdir().unwrap();
        let file = temp.path().join(segment);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, b"theirs").unwrap();
        set_mode(temp.path(), 0o755);
        let before = listing(temp.path());
        let wal_dir = wal_dir.map(|name| temp.path().join(name));
        assert!(matches!(
            is_new(temp.path(), wal_dir.as_deref()),
            Err(Error::Foreign { .. })
        ));
        assert!(matches!(
            DataDir::open(temp.path(), wal_dir.as_deref()),
            Err(Error::Foreign { .. })
        ));
        assert_eq!(listing(temp.path()), before);
    }
}

#[test]
fn inspection_changes_nothing() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path().join("a/b");
    assert!(is_new(&root, Some(&temp.path().join("wal"))).unwrap());
    assert_eq!(fs::read_dir(temp.path()).unwrap().count(), 0);

    drop(DataDir::open(&root, None).unwrap());
    assert!(is_new(&root, None).unwrap(), "locks alone are no member");
    let before = listing(temp.path());
    fs::write(root.join("member/store.redb"), b"").unwrap();
    assert!(matches!(is_new(&root, None), Err(Error::IdentityLost { .. })));
    fs::remove_file(root.join("member/store.redb")).unwrap();
    assert_eq!(listing(temp.path()), before);
}

fn waits_for(first: DataDir, second: impl FnOnce() -> Result<DataDir, Error> + Send + 'static) {
    let second = std::thread::spawn(move || second().map(drop));
    std::thread::sleep(Duration::from_millis(50));
    assert!(!second.is_finished());
    drop(first);
    second.join().unwrap().unwrap();
}

#[test]
fn a_second_process_waits_for_the_lock() {
    let temp = tempfile::tempdir().unwrap();
    let path = temp.path().to_path_buf();
    let first = DataDir::open(&path, None).unwrap();
    waits_for(first, move || DataDir::open(&path, None));
}

#[test]
fn a_second_process_waits_for_the_log_of_another() {
    let temp = tempfile::tempdir().unwrap();
    let [one, two, wal] = ["one", "two", "wal"].map(|name| temp.path().join(name));
    let first = DataDir::open(&one, Some(&wal)).unwrap();
    waits_for(first, move || DataDir::open(&two, Some(&wal)));
}

/// A crash can interrupt the move at any point. The directory must never look new, because a new member may found a
/// cluster.
#[test]
fn the_data_of_a_removed_member_is_moved_aside() {
    for wal_dir in [None, Some("log")] {
        let temp = tempfile::tempdir().unwrap();
        let root = temp.path().join("data");
        let wal = wal_dir.map(|name| temp.path().join(name));
        let wal = wal.as_deref();
        let open = || DataDir::open(&root, wal).unwrap();
        for member in 1..3 {
            let dir = open();
            dir.write_record(&Record {
                member: MemberId(member),
                ..new_record()
            })
            .unwrap();
            let segment = dir.wal().join("0000000000000001.wal");
            fs::write(&segment, member.to_string()).unwrap();
            dir.mark_log_created().unwrap();
            drop(dir);
            DataDir::set_removed_aside(&root, wal).unwrap();
            assert!(!is_new(&root, wal).unwrap(), "only a removed member loses its data");
            DataDir::mark_removed(&root, None).unwrap();
            if wal.is_some() {
                // As after a crash between two steps.
                fs::create_dir(segment.with_file_name(format!("removed.{member}"))).unwrap();
                fs::create_dir(root.join("member.next")).unwrap();
            }
            DataDir::set_removed_aside(&root, wal).unwrap();
            assert!(is_new(&root, wal).unwrap());
            let promise = open().promise().unwrap().unwrap();
            assert_eq!((promise.list, promise.belongs_to), (None, Some(ClusterId(0xc1))));
            let kept = match wal {
                Some(wal) => wal.join(format!("removed.{member}")),
                None => root.join("member.removed/wal"),
            };
            assert_eq!(
                fs::read_to_string(kept.join("0000000000000001.wal")).unwrap(),
                member.to_string()
            );
        }
        let copies = |dir: &Path| {
            let names = entries(dir).unwrap();
            names.iter().filter(|name| name.contains("removed")).count()
        };
        assert_eq!(copies(&root) + wal.map_or(0, copies), 1 + wal.iter().count());
        // A crash between the last two steps.
        fs::rename(root.join("member"), root.join("member.next")).unwrap();
        DataDir::set_removed_aside(&root, wal).unwrap();
        assert!(open().promise().unwrap().unwrap().belongs_to.is_some());
    }
}

#[test]
fn a_linked_log_stays_on_its_disk_after_a_removal() {
    let temp = tempfile::tempdir().unwrap();
    let (root, disk) = (temp.path().join("data"), temp.path().join("disk"));
    let link = root.join("member/wal");
    DataDir::open(&root, None).unwrap().write_record(&new_record()).unwrap();
    fs::rename(&link, &disk).unwrap();
    std::os::unix::fs::symlink(&disk, &link).unwrap();
    fs::write(disk.join("0000000000000001.wal"), "old").unwrap();
    DataDir::mark_removed(&root, None).unwrap();
    DataDir::set_removed_aside(&root, None).unwrap();
    assert!(is_new(&root, None).unwrap());
    assert_eq!(fs::read_link(&link).unwrap(), disk);
    let kept = disk.join(format!("removed.{}", new_record().member));
    assert!(kept.join("0000000000000001.wal").exists());
}
