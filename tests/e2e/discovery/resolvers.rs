//! Set-ups of `resolv.conf`, in which etcdctl and quoratectl must reach the same cluster.

use std::net::{TcpStream, UdpSocket};

use quorate_kit::tools::Etcd37;

use super::*;

/// A single member that has the key `site`.
fn member(dir: &Path, name: &str) -> Node {
    let mut config = Config::new(binary(), dir);
    config.name = name.to_owned();
    let node = Node::start(config);
    let rpc = node.rpc();
    let name = name.to_owned();
    quorate_kit::background::wait_for(async move { crate::support::put_at(&rpc, "site", name).await });
    node
}

/// Runs a program with this `resolv.conf`. Returns its output, or `None` if it fails.
fn run(dir: &Path, resolv_conf: &str, program: &Path, line: &str) -> Option<String> {
    fs::write(dir.join("chosen.conf"), resolv_conf).unwrap();
    let script = r#"mount --bind chosen.conf /etc/resolv.conf && exec "$@""#;
    let output = Command::new("unshare")
        .args(["--mount", "sh", "-c", script, "sh"])
        .arg(std::path::absolute(program).unwrap())
        .args(line.split(' '))
        // etcd's releases have only Go's own resolver.
        .envs([("GODEBUG", "netdns=go"), ("NO_PROXY", "*")])
        .current_dir(dir)
        .output()
        .unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    output.status.success().then(|| printed.trim().to_owned())
}

/// `arguments` are those of dnsmasq.
fn server(dir: &Path, arguments: &[String]) -> Dns {
    let dns = Dns::start(dir, arguments);
    until("dnsmasq", WAIT_TIMEOUT, || {
        TcpStream::connect((dns.address.as_str(), 53)).ok()
    });
    dns
}

/// A server whose zone `kv.example` leads to this member.
fn zone_of(dir: &Path, node: &Node) -> Dns {
    let port = node.address().port();
    let records = [
        "--local=/example/".to_owned(),
        format!("--srv-host=_etcd-client._tcp.kv.example,m.kv.example,{port}"),
        "--host-record=m.kv.example,127.0.0.1".to_owned(),
        // The search path would lead to this address, where nobody listens.
        "--host-record=m.kv.example.trap.test,127.0.0.2".to_owned(),
    ];
    server(dir, &records)
}

/// Responds without records, authority or recursion.
fn lame_server() -> String {
    empty_server(|_| [0x81, 0])
}

/// Says that a name has no IPv6 address, and fails for all other types.
fn half_failing_server() -> String {
    const AAAA: u8 = 28;
    const SERVFAIL: u8 = 2;
    empty_server(|kind| [0x85, 0x80 | if kind == AAAA { 0 } else { SERVFAIL }])
}

/// Responds without records, and with the header's `flags` for the type of the query. dnsmasq can't do that.
fn empty_server(flags: fn(u8) -> [u8; 2]) -> String {
    const HEADER_BYTES: usize = 12;
    let address = Dns::free_address();
    let socket = UdpSocket::bind((address.as_str(), 53)).unwrap();
    std::thread::spawn(move || {
        let mut message = [0; 1500];
        while let Ok((_, client)) = socket.recv_from(&mut message) {
            let name_bytes = message[HEADER_BYTES..].iter().position(|byte| *byte == 0).unwrap() + 1;
            // A response that has only the question, which is a name, a type and a class.
            let [high, low] = flags(message[HEADER_BYTES + name_bytes + 1]);
            message[2..HEADER_BYTES].copy_from_slice(&[high, low, 0, 1, 0, 0, 0, 0, 0, 0]);
            let _ = socket.send_to(&message[..HEADER_BYTES + name_bytes + 4], client);
        }
    });
    address
}

#[test]
fn each_set_up_leads_etcdctl_and_quoratectl_to_the_same_cluster() {
    requires!(Mounts);
    let Some(etcd) = require(Etcd37) else { return };
    let dir = TestDir::new();
    let nodes = ["first", "second"].map(|name| member(dir.path(), name));
    let [first, second] = nodes.each_ref().map(|node| zone_of(dir.path(), node));
    let lacking = server(dir.path(), &["--local=/example/".to_owned()]);
    let refusing = server(dir.path(), &[]);
    let silent = Dns::free_address();
    let _silent = UdpSocket::bind((silent.as_str(), 53)).unwrap();
    let dead = Dns::free_address();
    let lame = lame_server();
    let [first, second, lacking, refusing] = [&first, &second, &lacking, &refusing].map(|dns| &dns.address);
    for (servers, more, domain, expected) in [
        (&[first, second][..], "", "kv.example", Some("first")),
        (&[second, first], "", "kv.example", Some("second")),
        (&[first, lacking], "", "kv.example", Some("first")),
        (&[lacking, first], "", "kv.example", None),
        (&[refusing, second], "", "kv.example", Some("second")),
        (&[&lame, second], "", "kv.example", Some("second")),
        (&[&dead, second], "", "kv.example", Some("second")),
        (&[&silent, second], "", "kv.example.", Some("second")),
        (&[refusing, refusing, refusing, first], "", "kv.example", None),
        (&[first], "search other.test example", "kv", Some("first")),
        (&[first], "search example", "kv.", None),
        (
            &[first],
            "search trap.test\noptions ndots:5",
            "kv.example",
            Some("first"),
        ),
    ] {
        let servers = String::from_iter(servers.iter().map(|address| format!("nameserver {address}\n")));
        let resolv_conf = format!("{servers}options timeout:1\n{more}\n");
        let line =
            format!("get site --print-value-only --dial-timeout=20s --command-timeout=20s --discovery-srv={domain}");
        for program in [&etcd.etcdctl, &quoratectl()] {
            let found = run(dir.path(), &resolv_conf, program, &line);
            assert_eq!(found.as_deref(), expected, "{program:?} with\n{resolv_conf}");
        }
    }
}

#[test]
fn records_that_exceed_a_datagram_are_all_found() {
    requires!(Mounts);
    let dir = TestDir::new();
    let node = member(dir.path(), "only");
    let record = |port| format!("--srv-host=_etcd._tcp.kv.example,member-{port}.kv.example,{port}");
    let dns = server(dir.path(), &Vec::from_iter((1..=100).map(record)));
    fs::write(
        dir.path().join("in"),
        r#"{{len (lookupSRV "etcd" "tcp" "kv.example.")}}"#,
    )
    .unwrap();
    let line = format!(
        "template --once --src=in --dest=out --keys=/ --endpoints={}",
        node.config.client_url()
    );
    run(
        dir.path(),
        &format!("nameserver {}\n", dns.address),
        &quoratectl(),
        &line,
    )
    .unwrap();
    assert_eq!(fs::read_to_string(dir.path().join("out")).unwrap(), "100");
}

/// Only for SRV records, because the C library looks up addresses, and ignores such a server.
#[test]
fn srv_lookups_read_a_resolv_conf_with_crlf() {
    requires!(Mounts);
    let dir = TestDir::new();
    let node = member(dir.path(), "only");
    let dns = zone_of(dir.path(), &node);
    let template = r#"{{len (lookupSRV "etcd-client" "tcp" "kv.example.")}}"#;
    fs::write(dir.path().join("in"), template).unwrap();
    let line = format!(
        "template --once --src=in --dest=out --keys=/ --endpoints={}",
        node.config.client_url()
    );
    let resolv_conf = format!("nameserver {}\r\n", dns.address);
    run(dir.path(), &resolv_conf, &quoratectl(), &line).unwrap();
    assert_eq!(fs::read_to_string(dir.path().join("out")).unwrap(), "1");
}

#[test]
fn a_failed_lookup_fails_a_template_and_a_missing_name_does_not() {
    requires!(Mounts);
    let dir = TestDir::new();
    let node = member(dir.path(), "only");
    let lacking = server(dir.path(), &["--local=/example/".to_owned()]);
    let refusing = server(dir.path(), &[]);
    let line = format!(
        "template --once --src=in --dest=out --keys=/ --endpoints={}",
        node.config.client_url()
    );
    for call in [r#"lookupSRV "etcd" "tcp" "kv.example.""#, r#"lookupIP "kv.example.""#] {
        fs::write(dir.path().join("in"), format!("{{{{len ({call})}}}}")).unwrap();
        fs::write(dir.path().join("out"), "before").unwrap();
        for (address, expected) in [
            (&refusing.address, "before"),
            (&lame_server(), "before"),
            (&half_failing_server(), "before"),
            (&lacking.address, "0"),
        ] {
            let printed = run(dir.path(), &format!("nameserver {address}\n"), &quoratectl(), &line);
            assert_eq!(printed.is_some(), expected == "0", "{call} at {address}");
            assert_eq!(fs::read_to_string(dir.path().join("out")).unwrap(), expected);
        }
    }
}

#[test]
fn a_host_name_whose_last_label_is_a_number_is_verified() {
    requires!(Mounts);
    let dir = TestDir::new();
    let made = rcgen::generate_simple_self_signed(["etcd.1".to_owned()]).unwrap();
    fs::write(dir.path().join("cert"), made.cert.pem()).unwrap();
    fs::write(dir.path().join("key"), made.signing_key.serialize_pem()).unwrap();
    let config = Config::new(binary(), dir.path());
    let port = quorate_kit::ports::free();
    let listen = format!("--listen-client-urls={},https://127.0.0.1:{port}", config.client_url());
    let _node = Node::start(config.flag(&listen).flag("--cert-file=cert").flag("--key-file=key"));
    let dns = server(dir.path(), &["--host-record=etcd.1,etcd.2,127.0.0.1".to_owned()]);
    for (host, is_valid) in [("etcd.1", true), ("etcd.2", false)] {
        let line = format!("get key --cacert=cert --endpoints=https://{host}:{port}");
        let printed = run(
            dir.path(),
            &format!("nameserver {}\n", dns.address),
            &quoratectl(),
            &line,
        );
        assert_eq!(printed.is_some(), is_valid, "{host}");
    }
}

#[test]
fn a_misplaced_bootstrap_key_stops_only_a_member_without_data() {
    let dir = TestDir::new();
    let config = Config::new(binary(), dir.path());
    let settings = serde_json::json!({
        "data-dir": config.data_dir(),
        "listen-client-urls": config.client_url(),
        "advertise-client-urls": config.client_url(),
        "listen-peer-urls": config.peer_url(),
        "discovery-token": "t",
    });
    fs::write(dir.path().join("file"), settings.to_string()).unwrap();
    let with_file = config.clone().flag("--config-file=file");
    let mut refused = Node::launch(with_file.clone());
    assert!(!refused.wait_exit(WAIT_TIMEOUT).success());
    assert!(refused.log().contains("discovery-token must be discovery-config.token"));
    Node::start(config).terminate();
    Node::start(with_file);
}
