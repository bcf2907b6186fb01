//! Incomplete and unusual DNS setups.

use quorate_kit::{ports, requires};
use rustix::process::{Pid, Signal, kill_process};

use super::*;

/// A member that advertises `NAME.DOMAIN`.
fn in_domain(config: Config, domain: &str) -> Config {
    let own = format!(
        "--initial-advertise-peer-urls=http://{}.{domain}:{}",
        config.name, config.peer_port
    );
    config.flag(&own).flag(&format!("--discovery-srv={domain}"))
}

fn records(service: &str, domain: &str, members: &[Config]) -> Vec<String> {
    let record = |member: &Config| {
        let name = &member.name;
        let port = member.peer_port;
        format!("--srv-host=_{service}._tcp.{domain},{name}.{domain},{port}")
    };
    members.iter().map(record).collect()
}

#[test]
fn a_target_without_an_address_delays_the_founding() {
    requires!(Mounts, Etcd34);
    for (state, size) in [("new", 0), ("auto", 2)] {
        let dir = TestDir::new();
        let configs = members(dir.path(), 2, |mut config| {
            config.initial_cluster_state = state.to_owned();
            in_domain(config, "kv.test").flag(&format!("--initial-cluster-size={size}"))
        });
        let hosts = dir.path().join("hosts");
        fs::write(&hosts, "127.0.0.1 m0.kv.test\n").unwrap();
        let mut records = records("etcd-server", "kv.test", &configs);
        records.push(format!("--addn-hosts={}", hosts.display()));
        let dns = Dns::start(dir.path(), &records);
        let first = Node::launch(dns.serves(configs[0].clone()));
        wait_for_log(&first, "lookup m1.kv.test");
        assert!(!first.log().contains("decided the ids"), "{}", first.log());
        fs::write(&hosts, "127.0.0.1 m0.kv.test m1.kv.test\n").unwrap();
        kill_process(Pid::from_child(&dns.server), Signal::HUP).unwrap();
        serve_together(&mut [first, Node::launch(dns.serves(configs[1].clone()))]);
    }
}

#[test]
fn unusual_names_and_records_of_both_schemes_found_a_cluster() {
    requires!(Mounts, Etcd34);
    for (domain, has_both) in [("xn--bcher-kva.my_zone.test", false), ("kv.test", true)] {
        let dir = TestDir::new();
        let configs = members(dir.path(), 2, |config| in_domain(config, domain));
        let mut all = records("etcd-server", domain, &configs);
        all.push(format!("--address=/{domain}/127.0.0.1"));
        if has_both {
            all.extend(records("etcd-server-ssl", domain, &configs));
        } else {
            // Its target is ".".
            all.push(format!("--srv-host=_etcd-server-ssl._tcp.{domain}"));
        }
        let dns = Dns::start(dir.path(), &all);
        let mut nodes: Vec<_> = configs
            .into_iter()
            .map(|config| Node::launch(dns.serves(config)))
            .collect();
        serve_together(&mut nodes);
        assert_eq!(nodes[0].log().contains("also has a record"), has_both);
    }
}

/// The namespaces give dnsmasq port 53 of its own local host, and end it with the script.
#[test]
fn without_a_name_server_the_local_host_is_asked() {
    requires!(Mounts);
    let script = "PATH=$PATH:/usr/sbin; ip link set lo up && mount --bind /dev/null /etc/resolv.conf && \
        dnsmasq -C /dev/null --no-resolv --user=root --pid-file --local=/#/ && \"$0\" get key --discovery-srv=kv.test";
    let mut command = Command::new("unshare");
    command.args(["--mount", "--net", "--pid", "--fork", "sh", "-c", script]);
    let error = outcome(command.arg(quoratectl())).unwrap_err();
    assert!(
        error.contains("lookup _etcd-client._tcp.kv.test: no such host"),
        "{error}"
    );
}

#[test]
fn secure_discovery_trusts_only_certificates_of_the_domain() {
    requires!(Mounts);
    let dir = TestDir::new();
    let made = rcgen::generate_simple_self_signed(["a.host.test", "domain.test"].map(String::from)).unwrap();
    fs::write(dir.path().join("cert"), made.cert.pem()).unwrap();
    fs::write(dir.path().join("key"), made.signing_key.serialize_pem()).unwrap();
    let config = Config::new(binary(), dir.path());
    let port = ports::free();
    let listen = format!("--listen-client-urls={},https://127.0.0.1:{port}", config.client_url());
    let node = Node::start(config.flag(&listen).flag("--cert-file=cert").flag("--key-file=key"));
    let domains = [("host.test", true), ("domain.test", true), ("ost.test", false)];
    let mut records = vec!["--address=/a.host.test/127.0.0.1".to_owned()];
    records.extend(domains.map(|(domain, _)| format!("--srv-host=_etcd-client-ssl._tcp.{domain},a.host.test,{port}")));
    records.push("--srv-host=_etcd-client._tcp.plain.test,a.host.test,1".to_owned());
    let dns = Dns::start(dir.path(), &records);
    let wrapper = dns.serves(node.config.clone()).wrapper;
    let run = |line: &str| {
        let mut command = Command::new(&wrapper[0]);
        command.args(&wrapper[1..]).arg(quoratectl()).args(line.split(' '));
        outcome(
            command
                .env("SSL_CERT_FILE", dir.path().join("cert"))
                .env("NO_PROXY", "*"),
        )
    };
    until("insecure discovery to work", WAIT_TIMEOUT, || {
        run("get key --discovery-srv=ost.test").ok()
    });
    let refusal = run("endpoint health --discovery-srv=plain.test --insecure-discovery=false").unwrap_err();
    assert!(refusal.contains("no https endpoint"), "{refusal}");
    for (domain, is_trusted) in domains {
        for line in [
            format!("get key --discovery-srv={domain} --insecure-discovery=false"),
            format!("v2 --no-sync --discovery-srv={domain} ls"),
        ] {
            let result = run(&line);
            assert_eq!(result.is_ok(), is_trusted, "{line}: {result:?}");
        }
    }
}

#[test]
fn a_wildcard_certificate_may_match_any_pointer_record() {
    requires!(Mounts, Etcd34);
    let dir = TestDir::new();
    let made = rcgen::generate_simple_self_signed(["*.kv.test".to_owned()]).unwrap();
    fs::write(dir.path().join("cert"), made.cert.pem()).unwrap();
    fs::write(dir.path().join("key"), made.signing_key.serialize_pem()).unwrap();
    // dnsmasq may return them in either order.
    let names = ["a.other.test", "node.kv.test", "z.other.test"];
    let mut records = Vec::from_iter(names.map(|name| format!("--ptr-record=1.0.0.127.in-addr.arpa,{name}")));
    records.push("--address=/kv.test/127.0.0.1".to_owned());
    let dns = Dns::start(dir.path(), &records);
    let configs = members(dir.path(), 2, |config| config);
    let url = |config: &Config| format!("https://{}.kv.test:{}", config.name, config.peer_port);
    let founders = Vec::from_iter(configs.iter().map(|config| format!("{}={}", config.name, url(config))));
    let start = |config: &Config| {
        let mut config = dns.serves(config.clone());
        // Its entry for 127.0.0.1 would count instead of DNS.
        let script = format!("mount --bind /dev/null /etc/hosts && {}", config.wrapper[4].display());
        config.wrapper[4] = script.into();
        config.extra.extend([
            format!("--initial-cluster={}", founders.join(",")),
            format!("--initial-advertise-peer-urls={}", url(&config)),
            format!("--listen-peer-urls=https://127.0.0.1:{}", config.peer_port),
        ]);
        let files = [
            "--peer-cert-file=cert",
            "--peer-key-file=key",
            "--peer-trusted-ca-file=cert",
        ];
        Node::launch(files.into_iter().fold(config, Config::flag))
    };
    serve_together(&mut Vec::from_iter(configs.iter().map(start)));
}
