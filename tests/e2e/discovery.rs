//! Members that learn of each other from DNS or from a discovery service.

mod dns;
mod proxies;
mod resolvers;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use quorate_kit::http::request;
use quorate_kit::tls::Material;
use quorate_kit::tools::{self, require};
use quorate_kit::wait::until;
use quorate_kit::{Binary, Config, Node, requires};

use crate::auto::{Peers, STEPS, change, wait_for_log};
use crate::support::{TestDir, binary};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// A real DNS server on an address of its own, and the `resolv.conf` that leads to it.
struct Dns {
    server: Child,
    address: String,
    resolv_conf: String,
}

impl Dns {
    /// Ports cannot be chosen in resolv.conf, but all of 127.0.0.0/8 is local.
    fn free_address() -> String {
        static SERVERS: AtomicU8 = AtomicU8::new(1);
        let number = SERVERS.fetch_add(1, Ordering::Relaxed);
        let [high, low] = (std::process::id() as u16).to_be_bytes();
        format!("127.{}.{low}.{number}", 53 ^ (high & 0x0f))
    }

    /// `records` are arguments of dnsmasq.
    fn start(dir: &Path, records: &[String]) -> Self {
        let address = Self::free_address();
        let resolv_conf = dir.join("resolv.conf");
        fs::write(&resolv_conf, format!("nameserver {address}\nsearch test\n")).unwrap();
        let program = ["/usr/sbin/dnsmasq", "/usr/bin/dnsmasq"];
        let program = program.iter().find(|path| Path::new(path).exists());
        let program = program.expect("dnsmasq is missing: run tests/run, or install Debian's package dnsmasq-base");
        let server = Command::new(program)
            .args([
                "--keep-in-foreground",
                "--conf-file=/dev/null",
                "--no-resolv",
                "--no-hosts",
                "--bind-interfaces",
            ])
            .args(["--user=root", "--pid-file", "--local=/test/"])
            .arg(format!("--listen-address={address}"))
            .args(records)
            .stderr(Stdio::inherit())
            .spawn()
            .unwrap();
        let resolv_conf = resolv_conf.display().to_string();
        Self {
            server,
            address,
            resolv_conf,
        }
    }

    /// Lets a node use this server: it gets a mount namespace with its own `/etc/resolv.conf`.
    fn serves(&self, mut config: Config) -> Config {
        let script = format!("mount --bind {} /etc/resolv.conf && exec \"$@\"", self.resolv_conf);
        config.wrapper = ["unshare", "--mount", "sh", "-c", &script, "sh"].map(Into::into).into();
        config
    }
}

impl Drop for Dns {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

fn quoratectl() -> PathBuf {
    quorate_kit::binary::program(env!("CARGO_BIN_EXE_quoratectl"))
}

/// Runs a command. The error is what it wrote to standard error.
fn outcome(command: &mut Command) -> Result<(), String> {
    let output = command.output().unwrap();
    if output.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

fn members(dir: &Path, count: usize, adjust: impl Fn(Config) -> Config) -> Vec<Config> {
    let member = |number| {
        let mut config = Config::new(binary(), dir);
        config.name = format!("m{number}");
        adjust(config).flag("--initial-cluster=")
    };
    (0..count).map(member).collect()
}

/// Each member lists all, and what one writes the others read.
fn serve_together(nodes: &mut [Node]) {
    nodes.iter_mut().for_each(|node| node.wait_healthy(WAIT_TIMEOUT));
    for (number, node) in nodes.iter().enumerate() {
        let listed = node.etcdctl().ok(&["member", "list"]);
        assert_eq!(listed.lines().count(), nodes.len(), "{listed}");
        node.etcdctl().ok(&["put", &format!("from/{number}"), "value"]);
    }
    let counted = nodes[0].etcdctl().ok(&["get", "--prefix", "from/", "--keys-only"]);
    assert_eq!(counted.split_whitespace().count(), nodes.len());
}

/// The domain is short, so it needs the search list of `resolv.conf`.
#[test]
fn members_find_each_other_in_dns() {
    requires!(Mounts, Etcd34);
    for count in [1, 3, 5] {
        let dir = TestDir::new();
        let configs = members(dir.path(), count, |config| config.flag("--discovery-srv=kv"));
        let records: Vec<_> = configs
            .iter()
            .flat_map(|member| {
                let name = &member.name;
                let port = member.peer_port;
                let srv = format!("--srv-host=_etcd-server._tcp.kv.test,{name}.kv.test,{port}");
                [srv, format!("--address=/{name}.kv.test/127.0.0.1")]
            })
            .collect();
        let dns = Dns::start(dir.path(), &records);
        let own_url = |config: Config| {
            let url = format!("http://{}.kv.test:{}", config.name, config.peer_port);
            config.flag(&format!("--initial-advertise-peer-urls={url}"))
        };
        let launch = |config: Config| Node::launch(dns.serves(own_url(config)));
        let mut nodes: Vec<_> = configs.into_iter().map(launch).collect();
        serve_together(&mut nodes);
        // A restarted member needs its founders no more, but still the addresses of the others.
        nodes[0].kill();
        nodes[0].restart();
        serve_together(&mut nodes);
    }
}

#[test]
fn members_with_certificates_find_each_other_in_dns() {
    requires!(Mounts, Etcd34);
    let dir = TestDir::new();
    let tls = Material::create(&dir.path().join("tls"));
    let configs = members(dir.path(), 3, |mut config| {
        config.peer_tls = Some(tls.clone());
        let url = format!("--initial-advertise-peer-urls=https://localhost:{}", config.peer_port);
        config
            .flag(&url)
            .flag("--discovery-srv=kv.test")
            .flag("--discovery-srv-name=blue")
    });
    let record = |member: &Config| {
        let port = member.peer_port;
        format!("--srv-host=_etcd-server-ssl-blue._tcp.kv.test,localhost,{port}")
    };
    let dns = Dns::start(dir.path(), &configs.iter().map(record).collect::<Vec<_>>());
    let launch = |config| Node::launch(dns.serves(config));
    let mut nodes: Vec<_> = configs.into_iter().map(launch).collect();
    serve_together(&mut nodes);
}

/// Starts three members with these flags. The first is killed while it waits for the others, and a fourth comes too
/// late.
fn found_with(flags: &[&str]) {
    found_over(None, flags);
}

/// `tls`: the files for connections between the members.
fn found_over(tls: Option<&Material>, flags: &[&str]) {
    let dir = TestDir::new();
    let with = |mut config: Config| {
        config.peer_tls = tls.cloned();
        flags.iter().fold(config, |config, flag| config.flag(flag))
    };
    let mut configs = members(dir.path(), 4, with).into_iter();
    let mut first = Node::launch(configs.next().unwrap());
    until("the first member to wait for the others", WAIT_TIMEOUT, || {
        first.log().contains("waiting for more").then_some(())
    });
    first.kill();
    first.relaunch();
    let mut nodes = vec![first];
    nodes.extend(configs.by_ref().take(2).map(Node::launch));
    serve_together(&mut nodes);
    let mut late = Node::launch(configs.next().unwrap());
    assert_eq!(late.wait_exit(WAIT_TIMEOUT).code(), Some(1));
    let log = late.log();
    assert!(log.contains("discovery: cluster is full: 3 other members"), "{log}");
    assert!(!late.config.data_dir().exists());
}

/// Starts a member that keeps the entries of the others.
fn keeper(binary: Binary, dir: &TestDir) -> Node {
    let mut config = Config::new(binary, dir.path()).flag("--enable-v2=true");
    config.name = "keeper".to_owned();
    Node::start(config)
}

fn found_at_url(keeper: &Node) {
    let path = "/v2/keys/discovery/token";
    let form = [("Content-Type", "application/x-www-form-urlencoded")];
    let size = request(
        keeper.address(),
        "PUT",
        &format!("{path}/_config/size"),
        &form,
        b"value=3",
    );
    assert_eq!(size.unwrap().status, 201);
    found_with(&[&format!("--discovery={}{path}", keeper.config.client_url())]);
}

fn found_at_keys(keeper: &Node) {
    keeper.etcdctl().ok(&["put", "/_etcd/registry/token/_config/size", "3"]);
    let endpoint = format!("--discovery-endpoints={}", keeper.config.client_url());
    found_with(&["--discovery-token=token", &endpoint]);
}

#[test]
fn members_find_each_other_at_a_discovery_url() {
    requires!(Etcd34);
    let dir = TestDir::new();
    found_at_url(&keeper(binary(), &dir));
}

#[test]
fn members_find_each_other_with_a_discovery_token() {
    requires!(Etcd34);
    let dir = TestDir::new();
    found_at_keys(&keeper(binary(), &dir));
}

/// The keeper requires client certificates, and so do the members among themselves.
#[test]
fn members_with_certificates_find_each_other_with_a_discovery_token() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let tls = Material::create(&dir.path().join("tls"));
    let mut config = Config::new(binary(), dir.path());
    config.tls = Some(tls.clone());
    let keeper = Node::start(config);
    keeper.etcdctl().ok(&["put", "/_etcd/registry/token/_config/size", "3"]);
    let file = |flag: &str, path: &Path| format!("--discovery-{flag}={}", path.display());
    found_over(
        Some(&tls),
        &[
            "--discovery-token=token",
            &format!("--discovery-endpoints=127.0.0.1:{}", keeper.config.client_port),
            "--discovery-insecure-transport=false",
            &file("cacert", &tls.ca),
            &file("cert", &tls.client.cert),
            &file("key", &tls.client.key),
        ],
    );
}

#[test]
fn members_find_each_other_through_etcd() {
    let Some(oracle) = require(tools::Etcd34) else {
        return;
    };
    let dir = TestDir::new();
    let keeper = keeper(oracle, &dir);
    found_at_url(&keeper);
    found_at_keys(&keeper);
}

/// Any member serves the discovery service, and `quorate discovery` serves nothing else. Its tokens also work for etcd.
#[test]
fn members_find_each_other_at_our_discovery_service() {
    for (flag, wrapper, keys_are_served) in [("--serve-discovery", false, true), ("--max-txn-ops=128", true, false)] {
        let dir = TestDir::new();
        let mut config = Config::new(binary(), dir.path()).flag(flag);
        if wrapper {
            // The command stands before the flags.
            let script = "program=$1; shift; exec \"$program\" discovery \"$@\"";
            config.wrapper = ["sh", "-c", script, "sh"].map(Into::into).into();
        }
        let mut keeper = Node::launch(config);
        let query = |method: &str, path: &str| request(keeper.address(), method, path, &[], b"").unwrap();
        until("the service", WAIT_TIMEOUT, || {
            let health = request(keeper.address(), "GET", "/health", &[], b"");
            health.is_ok_and(|response| response.status == 200).then_some(())
        });
        let url = query("GET", "/new").text();
        let token = url.strip_prefix(&keeper.config.client_url()).unwrap().to_owned();
        assert!(
            query("GET", &format!("{token}/_config/size"))
                .text()
                .contains(r#""value":"3""#)
        );
        found_with(&[&format!("--discovery={url}")]);
        let listed = query("GET", &token).text();
        assert_eq!(listed.matches("\"value\":").count(), 3, "{listed}");
        assert!(
            listed.contains(r#""ttl":604"#),
            "a token expires after a week: {listed}"
        );
        let long = format!("value={}", "x".repeat(20 << 10));
        let form = [("Content-Type", "application/x-www-form-urlencoded")];
        let refused = request(keeper.address(), "PUT", &format!("{token}/1"), &form, long.as_bytes()).unwrap();
        assert_eq!(refused.status, 400, "{refused:?}");
        assert_eq!(query("GET", "/v2/keys/").status == 200, keys_are_served);
        // Real members of etcd form a cluster, too.
        if let Some(oracle) = require(tools::Etcd34) {
            let url = query("POST", "/new?size=2").text();
            let flag = format!("--discovery={url}");
            let member = |name: &str| {
                let mut config = Config::new(oracle.clone(), dir.path()).flag("--initial-cluster=");
                config.name = name.to_owned();
                Node::launch(config.flag(&flag))
            };
            serve_together(&mut [member("one"), member("two")]);
        }
        for (method, path, status) in [
            ("GET", "/new?size=0", 400),
            ("GET", "/new?size=three", 400),
            ("DELETE", "/new", 405),
            ("PUT", &format!("{token}/_config/size?value=5"), 405),
            ("DELETE", &*token, 405),
            ("GET", "/0123456789abcdef0123456789abcdef", 404),
            ("PUT", "/0123456789abcdef0123456789abcdef/1?value=x", 404),
            ("GET", "/nothing", 404),
        ] {
            assert_eq!(query(method, path).status, status, "{method} {path}");
        }
        keeper.terminate();
    }
}

/// Every source of founders, with every kind of connection between them. The first one is killed while it looks for the
/// others, and again at each later step of its start.
#[test]
fn every_way_forms_clusters_of_one_three_and_five() {
    requires!(Mounts, Etcd34);
    let dir = TestDir::new();
    let mut config = Config::new(binary(), dir.path()).flag("--serve-discovery");
    config.name = "keeper".to_owned();
    let keeper = Node::start(config);
    for (number, way) in ["dns", "url", "keys"].into_iter().enumerate() {
        for peers in Peers::ALL {
            for count in [1, 3, 5] {
                let dir = TestDir::new();
                let tls = peers.material(&dir);
                let source = match way {
                    "url" => {
                        let url = request(keeper.address(), "GET", &format!("/new?size={count}"), &[], b"").unwrap();
                        vec![format!("--discovery={}", url.text())]
                    }
                    "keys" => {
                        let token = format!("{peers:?}-{count}");
                        let size = format!("/_etcd/registry/{token}/_config/size");
                        keeper.etcdctl().ok(&["put", &size, &count.to_string()]);
                        let endpoint = format!("--discovery-endpoints={}", keeper.config.client_url());
                        vec![format!("--discovery-token={token}"), endpoint]
                    }
                    _ => vec!["--discovery-srv=kv.test".to_owned()],
                };
                let configs = members(dir.path(), count, |config| {
                    let config = peers.of(config, &tls);
                    let own = config.peer_url().replace("127.0.0.1", "localhost");
                    let config = config.flag(&format!("--initial-advertise-peer-urls={own}"));
                    source.iter().fold(config, |config, flag| config.flag(flag))
                });
                let service = if tls.is_some() {
                    "etcd-server-ssl"
                } else {
                    "etcd-server"
                };
                let record =
                    |member: &Config| format!("--srv-host=_{service}._tcp.kv.test,localhost,{}", member.peer_port);
                let records: Vec<_> = configs.iter().map(record).collect();
                let dns = (number == 0).then(|| Dns::start(dir.path(), &records));
                let launch = |config| match &dns {
                    Some(dns) => Node::launch(dns.serves(config)),
                    None => Node::launch(config),
                };
                let mut configs = configs.into_iter();
                let mut nodes = vec![launch(configs.next().unwrap())];
                if count > 1 {
                    let looks = if way == "dns" {
                        "got bootstrap from DNS"
                    } else {
                        "waiting for more"
                    };
                    wait_for_log(&nodes[0], looks);
                    nodes[0].kill();
                    nodes[0].relaunch();
                }
                nodes.extend(configs.map(launch));
                wait_for_log(&nodes[0], STEPS[1 + usize::from(way == "dns")]);
                nodes[0].kill();
                nodes[0].relaunch();
                serve_together(&mut nodes);
                nodes.iter_mut().for_each(Node::kill);
                nodes.iter_mut().for_each(Node::relaunch);
                serve_together(&mut nodes);
            }
        }
    }
}

/// With `auto`, a member that comes late waits until it is added, and one that lost its disk until it is replaced.
fn grow(mut nodes: Vec<Node>, mut late: Node, url: impl Fn(&Config) -> String) {
    serve_together(&mut nodes);
    late.relaunch();
    wait_for_log(&late, "does not list this member: add it with 'etcdctl member add m3");
    let add = |name: &str, node: &Node| {
        let url = format!("--peer-urls={}", url(&node.config));
        change(&nodes[0], &["member", "add", name, &url]);
    };
    add("m3", &late);
    late.wait_healthy(WAIT_TIMEOUT);
    late.kill();
    late.wipe();
    late.relaunch();
    wait_for_log(&late, "so its disk was lost: remove it with 'etcdctl member remove ");
    let log = late.log();
    let id = log.split("member remove ").nth(1).unwrap().split('\'').next().unwrap();
    change(&nodes[0], &["member", "remove", id]);
    add("m3", &late);
    late.wait_healthy(WAIT_TIMEOUT);
    nodes.push(late);
    serve_together(&mut nodes);
}

#[test]
fn members_that_find_out_by_themselves_whether_they_found_use_dns() {
    requires!(Mounts, Etcd34);
    let dir = TestDir::new();
    let url = |config: &Config| format!("http://localhost:{}", config.peer_port);
    let configs = members(dir.path(), 4, |mut config| {
        config.initial_cluster_state = "auto".to_owned();
        let own = format!("--initial-advertise-peer-urls={}", url(&config));
        let flags = ["--discovery-srv=kv.test", "--initial-cluster-size=3", &own];
        flags.iter().fold(config, |config, flag| config.flag(flag))
    });
    let record = |member: &Config| format!("--srv-host=_etcd-server._tcp.kv.test,localhost,{}", member.peer_port);
    // The fourth has no record yet when the others found the cluster.
    let dns = Dns::start(dir.path(), &configs[..3].iter().map(record).collect::<Vec<_>>());
    let mut nodes: Vec<_> = configs
        .into_iter()
        .map(|config| Node::prepare(dns.serves(config)))
        .collect();
    let late = nodes.pop().unwrap();
    nodes.iter_mut().for_each(Node::relaunch);
    grow(nodes, late, url);
}

#[test]
fn members_that_find_out_by_themselves_whether_they_found_use_a_discovery_url() {
    requires!(Etcd34);
    let dir = TestDir::new();
    let mut config = Config::new(binary(), dir.path()).flag("--serve-discovery");
    config.name = "keeper".to_owned();
    let keeper = Node::start(config);
    let url = request(keeper.address(), "GET", "/new?size=3", &[], b"")
        .unwrap()
        .text();
    let configs = members(dir.path(), 4, |mut config| {
        config.initial_cluster_state = "auto".to_owned();
        config.flag(&format!("--discovery={url}"))
    });
    let mut nodes: Vec<_> = configs.into_iter().map(Node::prepare).collect();
    let late = nodes.pop().unwrap();
    nodes.iter_mut().for_each(Node::relaunch);
    grow(nodes, late, Config::peer_url);
}

#[test]
fn a_start_without_founders_says_what_is_missing_and_leaves_no_files() {
    requires!(Mounts);
    let dir = TestDir::new();
    let dns = Dns::start(
        dir.path(),
        &["--srv-host=_etcd-server._tcp.kv.test,other.kv.test,2380".to_owned()],
    );
    for (flags, reasons) in [
        (
            &["--discovery=http://127.0.0.1/x y", "--discovery-srv=kv.test"][..],
            &[r#"Choose one of \"initial-cluster\", \"discovery\" or \"discovery-srv\""#][..],
        ),
        (
            &["--discovery=ftp://127.0.0.1/token"],
            &["it must begin with http:// or https://"],
        ),
        (&["--discovery-fallback=proxy"], &["v2 proxy is deprecated"]),
        (
            &["--discovery-token=x"],
            &["both --discovery-token and --discovery-endpoints must be set"],
        ),
    ] {
        let config = members(dir.path(), 1, |config| {
            flags.iter().fold(dns.serves(config), |config, flag| config.flag(flag))
        });
        let mut node = Node::launch(config.into_iter().next().unwrap());
        assert_eq!(node.wait_exit(WAIT_TIMEOUT).code(), Some(1), "{flags:?}");
        let log = node.log();
        assert!(reasons.iter().all(|reason| log.contains(reason)), "{flags:?}: {log}");
        assert!(!node.config.data_dir().exists());
    }
    // DNS may learn of a member later, so it continues asking for a while.
    let config = members(dir.path(), 1, |config| {
        dns.serves(config).flag("--discovery-srv=kv.test")
    });
    let mut node = Node::launch(config.into_iter().next().unwrap());
    until("the member to say what DNS lacks", WAIT_TIMEOUT, || {
        let wanted = "_etcd-server._tcp.kv.test names http://other.kv.test:2380";
        node.log().contains(wanted).then_some(())
    });
    node.terminate();
    assert!(!node.config.data_dir().exists());
}
