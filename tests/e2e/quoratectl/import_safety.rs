//! An import between running clusters destroys nothing without proof, and commands name what they leave out.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

use quorate_kit::wait::until;
use quorate_kit::{Binary, Config, Node, ports, requires};

use super::import::pair;
use super::{call, fails, ok, program};
use crate::support::{TestDir, binary};

const TIMEOUT: Duration = Duration::from_secs(60);

fn command_line(node: &Node, line: &str) -> String {
    format!("{line} --endpoints={}", node.config.client_url())
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn v3(node: &Node, line: &str) -> String {
    ok(&words(&command_line(node, line)))
}

fn v2(node: &Node, line: &str) -> String {
    ok(&words(&format!("{} {line}", command_line(node, "v2"))))
}

fn import(old: &Node, new: &Node, flags: &str) -> String {
    let rehearsal = if flags.contains("--stop-writes") {
        ""
    } else {
        "--rehearsal"
    };
    command_line(
        new,
        &format!("import --from={} {flags} {rehearsal}", old.config.client_url()),
    )
}

#[track_caller]
fn expect(line: &str, succeeds: bool, text: &str) {
    let (done, printed) = call(&words(line));
    assert!(done == succeeds && printed.contains(text), "{line}: {printed}");
}

fn wait_for(node: &Node, key: &str, value: &str) {
    until("a change to be copied", TIMEOUT, || {
        (v3(node, &format!("get {key} --print-value-only")).trim() == value).then_some(())
    });
}

/// An import with `--follow`. Dropping it kills it.
struct Following(Child, PathBuf);

impl Following {
    fn start(dir: &TestDir, line: &str) -> Self {
        let log = dir.path().join("import.log");
        let child = program(&words(line))
            .arg("--follow")
            .stderr(File::create(&log).unwrap())
            .spawn();
        let following = Self(child.unwrap(), log);
        until("the import to follow", TIMEOUT, || {
            following.printed().contains("following").then_some(())
        });
        following
    }

    fn printed(&self) -> String {
        fs::read_to_string(&self.1).unwrap()
    }

    fn fails_with(mut self, text: &str) {
        let status = until("the import to end", TIMEOUT, || self.0.try_wait().unwrap());
        assert!(!status.success() && self.printed().contains(text), "{}", self.printed());
    }
}

impl Drop for Following {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

#[test]
fn a_repeated_import_deletes_only_what_the_interrupted_one_wrote() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let (old, new) = pair(&dir);
    v3(&old, "put gone 1");
    // With a history of its own, the destination gets an inexact import and keeps accepting writes.
    v3(&new, "put own 1");
    v3(&new, "del own");
    let line = import(&old, &new, "");
    let first = Following::start(&dir, &line);
    v3(&new, "put during paid");
    v3(&old, "put later 1");
    wait_for(&new, "later", "1");
    drop(first);
    v3(&old, "del gone");
    v3(&new, "put later 2");
    for key in ["during", "later"] {
        let before = v3(&new, "get --from-key a");
        expect(&line, false, &format!("A client has written {key}"));
        assert_eq!(v3(&new, "get --from-key a"), before);
        v3(&new, &format!("del {key}"));
    }
    expect(
        &import(&old, &new, "--prefix=other --dest-prefix="),
        false,
        "another source",
    );
    expect(&line, true, "1 keys are equal");
    assert_eq!(v3(&new, "get --from-key a"), "later\n1\n");

    // The marker of an earlier release proves nothing.
    new.etcdctl().ok(&["put", "quoratectl/unfinished-import", ""]);
    v3(&new, "put order paid");
    expect(&line, false, "2 keys there already");
}

#[test]
fn writes_beside_the_prefix_and_a_restart_do_not_stop_an_import() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let (old, mut new) = pair(&dir);
    let line = import(&old, &new, "--prefix=/app/");
    let first = Following::start(&dir, &line);
    // More runs of revisions than a marker lists.
    for number in 0..140 {
        v3(&new, "put /other 1");
        v3(&old, &format!("put /app/{} {number}", number % 2));
        if number == 5 {
            new.kill();
            new.restart();
        }
        wait_for(&new, &format!("/app/{}", number % 2), &number.to_string());
    }
    expect(&line, true, "2 keys are equal");
    v3(&old, "put /app/0 late");
    first.fails_with("another import");
}

#[test]
fn a_following_import_changes_no_key_of_a_client() {
    requires!(Etcd34);
    type Api = fn(&Node, &str) -> String;
    let dir = TestDir::new();
    let (old, new) = pair(&dir);
    let modes: [(&str, Api, &str, &str, Api, &str); 3] = [
        ("", v3, "put", "del --prefix", v3, "put"),
        ("--v2", v2, "set", "rm -r", v2, "set"),
        ("--v2-to-v3", v2, "set", "rm -r", v3, "put"),
    ];
    for (mode, source, write, delete, destination, client_write) in modes {
        for deletes in [false, true] {
            let prefix = format!("/{deletes}{mode}/");
            source(&old, &format!("{write} {prefix}d/k old"));
            let following = Following::start(&dir, &import(&old, &new, &format!("{mode} --prefix={prefix}")));
            destination(&new, &format!("{client_write} {prefix}d/k mine"));
            if deletes {
                source(&old, &format!("{delete} {prefix}d"))
            } else {
                source(&old, &format!("{write} {prefix}d/k newer"))
            };
            following.fails_with(&format!("a client has written {prefix}d/k"));
            assert!(destination(&new, &format!("get {prefix}d/k")).contains("mine"));
        }
    }
}

#[test]
fn a_following_v2_import_changes_its_own_keys() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let (old, new) = pair(&dir);
    for mode in ["--v2", "--v2-to-v3"] {
        let mut following = Following::start(&dir, &import(&old, &new, &format!("{mode} --prefix=p{mode}")));
        for line in [
            "set @/a 1",
            "set @/a 2",
            "set @/d/e/f 1",
            "mkdir @/d/g",
            "set @/d-1 1",
            "rm -r @/d",
            "set @/d 3",
        ] {
            v2(&old, &line.replace('@', &format!("/p{mode}")));
        }
        rustix::process::kill_process(
            rustix::process::Pid::from_child(&following.0),
            rustix::process::Signal::TERM,
        )
        .unwrap();
        assert!(following.0.wait().unwrap().success(), "{}", following.printed());
    }
    assert_eq!(v2(&new, "get /p--v2/a") + &v2(&new, "get /p--v2/d"), "2\n3\n");
    assert_eq!(v3(&new, "get --prefix /p --print-value-only"), "2\n3\n1\n");
}

#[test]
fn replace_deletes_nothing_before_all_checks_have_passed() {
    let dir = TestDir::new();
    let other = TestDir::new();
    let old = Node::start(Config::new(binary(), dir.path()));
    let new = Node::start(Config::new(binary(), other.path()).flag("--max-request-bytes=4000"));
    v3(&new, "put /keep 1");
    let large = "x".repeat(5000);
    v3(&old, &format!("put /large {large}"));
    v2(&old, &format!("set /large {large}"));
    for flags in ["--replace --partial", "--replace --v2-to-v3"] {
        expect(&import(&old, &new, flags), false, "the new cluster refuses /large");
    }
    expect(
        &import(&old, &new, "--replace --partial --dry-run"),
        true,
        "would first delete 1 keys",
    );
    expect(
        &import(&old, &new, "--replace --without-auth"),
        false,
        "works only with --data-dir",
    );
    for line in [
        "put /large 1",
        "user add root:pw",
        "user add u:pw",
        "role add r",
        "role grant-permission r read / --prefix",
        "user grant-role u r",
        "auth enable",
    ] {
        v3(&old, line);
    }
    expect(
        &import(&old, &new, "--replace --from-user=u:pw"),
        false,
        "permission denied",
    );
    expect(
        &import(&old, &new, "--replace --from-user=u:pw --prefix=/ --stop-writes"),
        false,
        "role root",
    );
    let as_root = "--replace --partial --from-user=root:pw --user=root:pw --stop-writes";
    expect(&import(&old, &new, as_root), false, "everyone could read the keys");
    assert_eq!(v3(&new, "get --from-key /"), "/keep\n1\n");
    v3(&new, "user add root:pw");
    v3(&new, "auth enable");
    expect(&import(&old, &new, as_root), true, "v2 keys");
}

#[test]
fn an_import_leaves_v2_keys_users_and_limits_behind_only_on_request() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let (etcd, new) = pair(&dir);
    v3(&etcd, "put key 1");
    v2(&etcd, "set /two 1");
    let line = import(&etcd, &new, "--stop-writes");
    expect(&line, false, "v2 keys such as /two");
    assert_eq!(v3(&etcd, "alarm list") + &v3(&new, "get key"), "");
    expect(&import(&etcd, &new, "--v2"), true, "1 keys are equal");
    expect(&line, true, "1 keys are equal");

    let (old, other) = (new, TestDir::new());
    let used = Node::start(Config::new(binary(), other.path()));
    v3(&used, "put own 1");
    v3(&old, "role add shop");
    v3(&used, "role add shop");
    let line = import(&old, &used, "--replace");
    for (command, omission) in [
        ("user add app:pw", "users such as app"),
        (
            "role grant-permission shop read /shop/",
            "that of the role shop for /shop/",
        ),
        ("user grant-role app shop", "roles such as shop of the user app"),
        ("limit prefix /shop/ --keys=9", "the prefix /shop/"),
    ] {
        v3(&old, command);
        expect(&line, false, omission);
        v3(&used, command);
    }
    expect(&line, false, "would leave data behind: v2 keys such as /two");
    assert_eq!(v3(&used, "get own"), "own\n1\n");
    expect(&format!("{line} --partial"), true, "1 keys are equal");
}

/// etcd's gRPC proxy in front of a member, and its URL. Dropping it kills it.
fn grpc_proxy(dir: &TestDir, node: &Node) -> (Following, String) {
    let port = ports::free();
    let log = dir.path().join(format!("proxy-{port}.log"));
    let child = Command::new(Binary::oracle().path)
        .args(["grpc-proxy", "start", &format!("--listen-addr=127.0.0.1:{port}")])
        .arg(format!("--endpoints={}", node.config.client_url()))
        .current_dir(dir.path())
        .stderr(File::create(&log).unwrap())
        .spawn();
    let proxy = Following(child.unwrap(), log);
    let url = format!("http://127.0.0.1:{port}");
    until("the proxy to serve", TIMEOUT, || {
        call(&["get", "key", "--endpoints", &url]).0.then_some(())
    });
    (proxy, url)
}

#[test]
fn a_grpc_proxy_hides_neither_quorate_nor_v2_keys() {
    requires!(Etcd34, Etcd37);
    let dir = TestDir::new();
    let (etcd34, new) = pair(&dir);
    let [quorate, etcd37] = [("quorate", binary()), ("etcd37", Binary::oracle())].map(|(name, program)| {
        let mut config = Config::new(program, dir.path());
        config.name = name.to_owned();
        Node::start(config)
    });
    let location = dir.path().join("backup");
    let (_proxy, url) = grpc_proxy(&dir, &quorate);
    for line in [
        command_line(&new, &format!("import --from={url} --stop-writes --partial")),
        command_line(&new, &format!("standby run --from={url}")),
        format!("backup run --once {} --endpoints={url}", location.display()),
    ] {
        expect(&line, false, "If it is a gRPC proxy, name the members");
    }
    assert_eq!(v3(&quorate, "alarm list"), "");
    v3(&etcd37, "put key 1");
    for (etcd, succeeds, text) in [(&etcd34, false, "any v2 keys"), (&etcd37, true, "1 keys are equal")] {
        let (_proxy, url) = grpc_proxy(&dir, etcd);
        let line = command_line(&new, &format!("import --from={url} --stop-writes"));
        expect(&line, succeeds, text);
    }
}

#[test]
fn v2_keys_are_not_imported_onto_themselves() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let (etcd, quorate) = pair(&dir);
    for node in [&etcd, &quorate] {
        v2(node, "set /app/a 1");
        v2(node, "set /app/_state 2");
        for flags in [
            "--prefix=/app --dest-prefix=/",
            "--replace",
            "--prefix=app --dest-prefix=//app/copy",
        ] {
            expect(&import(node, node, &format!("--v2 {flags}")), false, "the same cluster");
        }
        assert_eq!(v2(node, "get /app/_state"), "2\n");
        expect(
            &import(node, node, "--v2 --prefix=/app --dest-prefix=/app2"),
            true,
            "hidden keys",
        );
    }
}

#[test]
fn snapshot_commands_name_v2_data_and_corruption() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let (etcd, quorate) = pair(&dir);
    let path = dir.path().join("backup.db");
    let file = path.to_str().unwrap();
    for node in [&etcd, &quorate] {
        v3(node, "put k precious");
        assert!(!v3(node, &format!("snapshot save {file}")).contains("v2 data"));
        v2(node, "set /a 1");
        let is_named = v3(node, &format!("snapshot save {file}")).contains("v2 data");
        assert_eq!(is_named, node.config.binary.is_34(), "only etcd leaves them out");
    }
    let status = ["snapshot", "status", file];
    assert!(!ok(&status).contains("warning"));
    let mut bytes = fs::read(file).unwrap();
    fs::write(file, &bytes[..bytes.len() - 32]).unwrap();
    assert!(ok(&status).contains("has no SHA-256"));
    fs::write(file, &bytes[..bytes.len() - 1]).unwrap();
    assert!(fails(&status).contains("does not match"));
    let at = bytes.windows(8).position(|value| value == b"precious").unwrap();
    bytes[at] = b'X';
    fs::write(file, bytes).unwrap();
    assert!(fails(&status).contains("does not match"));
}
