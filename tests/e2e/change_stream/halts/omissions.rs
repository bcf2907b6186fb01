//! No cutover succeeds while the old cluster has v2 keys or users that the new one lacks.

use std::time::Duration;

use quorate_kit::{Binary, Links, Node, http, requires};

use super::Clusters;
use crate::change_stream::{Tool, assert_has, fails, ok, url};
use crate::support::binary;

#[test]
fn an_import_notices_v2_keys_that_were_written_while_it_followed() {
    requires!(Etcd34);
    for is_exact in [true, false] {
        let clusters = Clusters::of(Binary::etcd34());
        clusters.old.put("key", "1", 0);
        if !is_exact {
            clusters.new.put("own", "1", 0);
        }
        let import = clusters.follow("import --stop-writes --follow --replace");
        clusters.old.v2("PUT", "/late", "value=1");
        import.signal(rustix::process::Signal::TERM);
        assert_has(&import.ends(false), &["v2 keys such as /late"]);
        clusters.old.put("not fenced", "1", 0);
    }
}

#[test]
fn an_import_notices_v2_keys_that_were_written_after_an_earlier_import() {
    requires!(Etcd34);
    for earlier in ["import --v2", "import --rehearsal --partial"] {
        let clusters = Clusters::of(Binary::etcd34());
        clusters.old.put("key", "1", 0);
        clusters.old.v2("PUT", "/app/x", "value=1");
        ok(&clusters.dir, &clusters.line(earlier));
        clusters.old.v2("PUT", "/app/x", "value=2");
        assert_has(&clusters.fails("import --stop-writes"), &["v2 keys such as /app"]);
        clusters.old.put("not fenced", "1", 0);
    }
}

#[test]
fn an_import_notices_v2_deletions_and_new_ttls() {
    requires!(Etcd34);
    for (method, key, form, is_exact) in [
        ("DELETE", "/job", "", true),
        ("DELETE", "/job", "", false),
        ("PUT", "/session", "value=1", true),
        ("PUT", "/session", "refresh=true&ttl=9000", true),
        ("PUT", "/session", "refresh=true&ttl=600", true),
        ("PUT", "/session", "refresh=true&ttl=60", true),
        ("PUT", "/folder", "dir=true&prevExist=true&ttl=", true),
    ] {
        let clusters = Clusters::of(Binary::etcd34());
        clusters.old.put("key", "1", 0);
        clusters.old.v2("PUT", "/job", "value=1");
        clusters.old.v2("PUT", "/session", "value=1&ttl=600");
        clusters.old.v2("PUT", "/folder", "dir=true&ttl=600");
        ok(&clusters.dir, &clusters.line("import --v2"));
        clusters.old.v2(method, key, form);
        if !is_exact {
            clusters.new.put("own", "1", 0);
        }
        let refusal = clusters.fails("import --stop-writes --replace");
        assert_has(&refusal, &[&format!("v2 keys such as {key}")]);
    }
}

#[test]
fn an_import_notices_a_v2_deletion_after_an_inexact_copy() {
    requires!(Etcd34);
    let clusters = Clusters::of(Binary::etcd34());
    for key in ["/a", "/b", "/c"] {
        clusters.old.v2("PUT", key, "value=1");
    }
    ok(&clusters.dir, &clusters.line("import --v2"));
    for deleted in ["/c", "/b"] {
        clusters.old.v2("DELETE", deleted, "");
        assert_has(
            &clusters.fails("import --stop-writes"),
            &[&format!("v2 keys such as {deleted}")],
        );
        ok(&clusters.dir, &clusters.line("import --v2 --replace"));
    }
    ok(&clusters.dir, &clusters.line("import --stop-writes"));
}

#[test]
fn an_import_notices_that_all_v2_keys_were_deleted_after_an_inexact_copy() {
    requires!(Etcd34);
    let clusters = Clusters::of(Binary::etcd34());
    clusters.old.v2("PUT", "/a", "value=1");
    // A cluster that has had v2 keys gets an inexact copy.
    clusters.new.v2("PUT", "/own", "value=1");
    ok(&clusters.dir, &clusters.line("import --v2 --replace"));
    clusters.old.v2("DELETE", "/a", "");
    assert_has(
        &clusters.fails("import --stop-writes"),
        &["v2 keys such as /a", "delete them in the new one"],
    );
    clusters.new.v2("DELETE", "/a", "");
    ok(&clusters.dir, &clusters.line("import --stop-writes"));
}

/// The manual moves the v2 clients first, so the new cluster changes before the v3 data follow.
#[test]
fn v2_writes_to_the_new_cluster_are_no_omission() {
    requires!(Etcd34);
    for import in [
        "import --v2",
        "import --v2 --prefix=/app",
        "import --v2 --dest-prefix=/old",
    ] {
        let clusters = Clusters::of(Binary::etcd34());
        clusters.old.v2("PUT", "/app/a", "value=1");
        clusters.old.v2("PUT", "/app/session", "value=1&ttl=600");
        ok(&clusters.dir, &clusters.line(import));
        clusters.new.v2("PUT", "/app/a", "value=new");
        clusters.new.v2("POST", "/queue", "value=job");
        ok(&clusters.dir, &clusters.line("import --stop-writes"));
    }
}

#[test]
fn an_import_notices_v2_deletions_after_an_exact_and_an_inexact_copy() {
    requires!(Etcd34);
    let clusters = Clusters::of(Binary::etcd34());
    for import in ["import --v2", "import --v2 --replace"] {
        clusters.old.v2("PUT", "/a", "value=1");
        ok(&clusters.dir, &clusters.line(import));
    }
    clusters.old.v2("DELETE", "/a", "");
    assert_has(&clusters.fails("import --stop-writes"), &["v2 keys such as /a"]);
}

#[test]
fn an_import_notices_v2_roles_logins_and_passwords() {
    requires!(Etcd34);
    let clusters = Clusters::of(Binary::etcd34());
    let put = |node: &Node, path: &str, body: &str| {
        let headers = [("Content-Type", "application/json")];
        let response = http::request(
            node.address(),
            "PUT",
            &format!("/v2/auth/{path}"),
            &headers,
            body.as_bytes(),
        );
        assert!(response.unwrap().status < 300, "{path}");
    };
    let import = "import --stop-writes --from-user=root:pw --user=root:pw";
    for node in [&clusters.source, &clusters.standby] {
        put(node, "users/root", r#"{"user": "root", "password": "pw"}"#);
        put(node, "users/bob", r#"{"user": "bob", "password": "pw"}"#);
        put(node, "roles/app", r#"{"role": "app"}"#);
    }
    let grant = r#"{"user": "bob", "grant": ["app"]}"#;
    put(&clusters.source, "users/bob", grant);
    put(&clusters.source, "enable", "");
    assert_has(&clusters.fails(import), &["v2 users such as bob"]);
    put(&clusters.standby, "users/bob", grant);
    assert_has(&clusters.fails(import), &["v2 roles such as guest"]);
    put(&clusters.standby, "enable", "");
    assert_has(&clusters.fails(import), &["passwords of users such as bob"]);
    ok(&clusters.dir, &clusters.line(&format!("{import} --partial")));
}

#[test]
fn an_import_that_copies_no_passwords_ends_only_on_request() {
    let clusters = Clusters::of(binary());
    clusters.at_source("user add app:old");
    clusters.at_standby("user add app:new");
    clusters.new.put("own", "1", 0);
    clusters.old.put("key", "1", 0);
    let import = "import --stop-writes --replace";
    assert_has(&clusters.fails(import), &["passwords of users such as app"]);
    ok(&clusters.dir, &clusters.line(&format!("{import} --partial")));
}

#[test]
fn clients_may_change_the_v2_keys_that_have_moved_first() {
    requires!(Etcd34);
    let clusters = Clusters::of(Binary::etcd34());
    clusters.old.v2("PUT", "/app/x", "value=1");
    ok(&clusters.dir, &clusters.line("import --v2"));
    clusters.new.v2("PUT", "/app/x", "value=2");
    ok(&clusters.dir, &clusters.line("import --stop-writes"));
}

#[test]
fn an_import_notices_hidden_v2_keys_and_v2_users() {
    requires!(Etcd34);
    for program in [binary(), Binary::etcd34()] {
        let clusters = Clusters::of(program);
        let body = br#"{"user": "fleet", "password": "pw"}"#;
        let json = [("Content-Type", "application/json")];
        let added = http::request(clusters.source.address(), "PUT", "/v2/auth/users/fleet", &json, body);
        assert_eq!(added.unwrap().status, 201);
        clusters.new.put("own", "1", 0);
        assert_has(&clusters.fails("import --stop-writes"), &["v2 users such as fleet"]);
    }
    let clusters = Clusters::of(binary());
    clusters.old.v2("PUT", "/_coreos.com/fleet", "value=1");
    clusters.new.put("own", "1", 0);
    assert_has(&clusters.fails("import --stop-writes"), &["hidden v2 keys"]);
}

#[test]
fn the_directory_of_a_fenced_member_gives_no_second_successor() {
    let mut clusters = Clusters::of(binary());
    ok(&clusters.dir, &clusters.line("import --stop-writes"));
    clusters.source.terminate();
    let line = format!(
        "import --data-dir={} --to=second",
        clusters.source.config.data_dir().display()
    );
    assert_has(&fails(&clusters.dir, &line), &["is fenced"]);
}

#[test]
fn a_partial_import_leaves_the_v2_keys_of_quorate_behind() {
    let clusters = Clusters::of(binary());
    clusters.old.put("key", "1", 0);
    clusters.old.v2("PUT", "/theirs", "value=1");
    clusters.new.v2("PUT", "/own", "value=1");
    let printed = ok(&clusters.dir, &clusters.line("import --stop-writes --partial"));
    assert_has(&printed, &["--partial leaves behind v2 keys such as /theirs"]);
    assert_eq!(clusters.new.keys(0).len(), 1);
}

#[test]
fn no_cutover_leaves_the_v2_keys_of_quorate_behind() {
    let clusters = Clusters::of(binary());
    clusters.old.v2("PUT", "/theirs", "value=1");
    clusters.new.v2("PUT", "/own", "value=1");
    assert_has(
        &clusters.fails("import --stop-writes"),
        &["would leave data behind", "v2"],
    );
    clusters.old.put("not fenced", "1", 0);
    clusters.new.put("no standby", "1", 0);
}

#[test]
fn a_promotion_fails_until_the_v2_keys_of_etcd_have_followed() {
    requires!(Etcd34);
    let clusters = Clusters::of(Binary::etcd34());
    clusters.old.v2("PUT", "/two", "value=1");
    clusters.follow("standby run");
    let promote = "standby promote --stop-writes";
    assert_has(&clusters.fails(promote), &["is promoted, but lacks", "import --v2"]);
    for command in ["import --v2", promote] {
        ok(&clusters.dir, &clusters.line(command));
    }
    assert_eq!(clusters.new.v2_keys(), clusters.old.v2_keys());
}

#[test]
fn a_repeated_cutover_notices_v2_keys_that_passed_the_fence() {
    requires!(Etcd34);
    let clusters = Clusters::of(Binary::etcd34());
    clusters.old.put("key", "1", 0);
    clusters.old.v2("PUT", "/early", "value=1");
    for import in ["import --v2", "import --stop-writes", "import --stop-writes"] {
        ok(&clusters.dir, &clusters.line(import));
    }
    clusters.old.v2("PUT", "/late", "value=1");
    let refusal = clusters.fails("import --stop-writes");
    assert_has(&refusal, &["has taken over, but lacks v2 keys such as /late"]);
}

#[test]
fn the_first_cutover_notices_v2_keys_that_pass_the_fence() {
    requires!(Etcd34);
    std::thread::scope(|scope| {
        for command in ["import", "import --partial", "import --replace", "standby promote"] {
            scope.spawn(move || assert_notices_write_behind_fence(command));
        }
    });
}

fn assert_notices_write_behind_fence(command: &str) {
    let clusters = Clusters::of(Binary::etcd34());
    clusters.old.put("key", "1", 0);
    match command {
        "import --replace" => _ = clusters.new.put("own", "1", 0),
        "import --partial" => {
            let user = br#"{"user": "bob", "password": "pw"}"#;
            let json = [("Content-Type", "application/json")];
            let added = http::request(clusters.source.address(), "PUT", "/v2/auth/users/bob", &json, user);
            assert_eq!(added.unwrap().status, 201);
        }
        "standby promote" => drop(clusters.follow("standby run")),
        _ => {}
    }
    // The distance leaves this test over a second for its write.
    let (_links, port) = Links::to_distant(clusters.source.config.client_port, Duration::from_millis(200));
    let line = format!(
        "{command} --stop-writes --from=http://127.0.0.1:{port} --endpoints={}",
        url(&clusters.standby)
    );
    let mut cutover = Tool::spawn(clusters.dir.path(), &line);
    cutover.wait_for("refuses writes now");
    clusters.old.v2("PUT", "/late", "value=1");
    assert_has(&cutover.ends(false), &["but lacks v2 keys such as /late"]);
}

#[test]
fn a_cutover_reads_the_new_v2_keys_with_the_login_that_it_has_copied() {
    requires!(Etcd34);
    let clusters = Clusters::of(Binary::etcd34());
    clusters.old.v2("PUT", "/a", "value=1");
    for command in [
        "user add root:pw",
        "role add root",
        "user grant-role root root",
        "auth enable",
    ] {
        clusters.at_source(command);
    }
    for import in ["import --v2", "import --stop-writes", "import --stop-writes"] {
        ok(&clusters.dir, &clusters.line(&format!("{import} --from-user=root:pw")));
    }
}
