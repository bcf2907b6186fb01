//! Compares users and roles of the v3 API, and what they may do, by what Debian's `etcdctl` prints on both servers.

use quorate_kit::{Config, Etcdctl, Node, requires};

/// `USER:PASSWORD words… [| input]`, in order; `-` is a caller without a user. A word can't contain a blank.
const SCRIPT: &str = r#"
- user list
- role list
- auth enable
- auth disable
- user add root:secret
- user add root:other
- user get root
- user get nobody
- user delete nobody
- user grant-role root nothing
- role add root
- role add root
- user grant-role root root
- user grant-role root root
- user add alice:a
- user add bob --no-password
- user add carl --interactive=false | c
- user passwd carl --interactive=false | changed
- user passwd nobody --interactive=false | x
- role add some
- role grant-permission some read /a
- role grant-permission some write /a
- role grant-permission some readwrite /b/ --prefix
- role grant-permission some read /c /d
- role grant-permission some write /z --from-key
- role grant-permission nothing read /a
- role grant-permission some sing /a
- role get some
- role get nothing
- role revoke-permission some /none
- role revoke-permission some /c /d
- role revoke-permission nothing /a
- role grant-permission some read /c /d
- user grant-role alice some
- user grant-role alice nothing
- user grant-role nobody some
- user get alice
- user get alice --detail
- user revoke-role alice root
- put /a 1
- put /b/x 2
- put /c 3
- put /e 4
- auth enable
- auth enable
- get /a
- put /a 1
- user list
- auth disable
root:wrong get /a
nobody:x get /a
carl:c get /a
carl:changed get /a
alice:a get /a
alice:a put /a 5
alice:a get /b --prefix
alice:a get /b/ --prefix
alice:a get /b/x /b/y
alice:a get /c
alice:a get /c /d
alice:a get /c /e
alice:a get /e
alice:a get / --prefix
alice:a put /c 1
alice:a put /b/y 6
alice:a put /b/y 7 --prev-kv
alice:a put /a 8 --prev-kv
alice:a put /z/1 9
alice:a put /z/1 9 --prev-kv
alice:a del /b/ --prefix
alice:a del /a
alice:a del /c
alice:a del / --prefix
alice:a txn --interactive=false | value("/a") = "5"||put /b/t 1||get /a|
alice:a txn --interactive=false | value("/e") = "5"||put /b/t 1||get /a|
alice:a txn --interactive=false | value("/a") = "5"||get /b/t||put /c 1|
alice:a user list
alice:a user get alice
alice:a user get root
alice:a role get some
alice:a role get root
alice:a role list
alice:a user add dora:d
alice:a user passwd alice --interactive=false | x
alice:a role grant-permission some read /e
alice:a auth disable
root:secret user list
root:secret role list
root:secret user delete root
root:secret user revoke-role root root
root:secret role delete root
root:secret get / --prefix
root:secret user revoke-role alice some
alice:a get /a
root:secret user grant-role alice some
alice:a get /a
root:secret role delete some
root:secret user get alice
alice:a get /a
root:secret user delete alice
alice:a get /a
root:secret auth disable
- get /a
- auth disable
- user get carl --detail
"#;

struct Side {
    node: Node,
    _dir: tempfile::TempDir,
}

impl Side {
    fn start(binary: &quorate_kit::Binary) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let config = Config::new(binary.clone(), dir.path()).flag("--bcrypt-cost=4");
        Self {
            node: Node::start(config),
            _dir: dir,
        }
    }

    /// Whether the command succeeded, its output and its errors.
    fn run(&self, line: &str) -> (bool, String, String) {
        let (words, input) = line.split_once(" | ").unwrap_or((line, ""));
        let mut words: Vec<_> = words.split(' ').collect();
        let user = format!("--user={}", words[0]);
        if words.remove(0) != "-" {
            words.push(&user);
        }
        let input = input.replace('|', "\n") + "\n";
        let printed = Etcdctl::new(&self.node.config.client_url()).call_with_input(&words, &input);
        // The client also logs what it retries.
        let errors = printed.err.lines().filter(|line| !line.starts_with("{\"level\""));
        (printed.ok, printed.out, errors.collect::<Vec<_>>().join("\n"))
    }
}

#[test]
fn etcdctl_prints_about_users_what_it_prints_on_etcd() {
    requires!(Etcd34);
    let Some(servers) = crate::servers() else { return };
    let ours = Side::start(&servers.ours);
    let etcd = Side::start(&servers.oracle);
    let differ: Vec<_> = SCRIPT
        .lines()
        .filter(|line| !line.is_empty())
        .filter_map(|line| {
            let ours = ours.run(line);
            let etcd = etcd.run(line);
            (ours != etcd).then(|| format!("{line}\n  ours {ours:?}\n  etcd {etcd:?}"))
        })
        .collect();
    assert!(differ.is_empty(), "the servers disagree\n{}", differ.join("\n"));
}
