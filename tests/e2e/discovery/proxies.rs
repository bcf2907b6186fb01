//! Redirects, logins and proxies on the way to a discovery service or a member.

use std::net::TcpStream;

use quorate_kit::ports;

use super::*;

/// A real web server or proxy.
struct Daemon {
    process: Child,
    port: u16,
}

impl Daemon {
    /// `command` gets the path of a file with the settings as its last argument.
    fn start(command: &mut Command, dir: &Path, port: u16, settings: &str) -> Self {
        let file = dir.join(format!("{port}.conf"));
        fs::write(&file, settings).unwrap();
        let process = command.arg(file).stdout(Stdio::null()).spawn().unwrap();
        let daemon = Self { process, port };
        until("the daemon to listen", WAIT_TIMEOUT, || {
            TcpStream::connect(("127.0.0.1", port)).ok()
        });
        daemon
    }

    fn tinyproxy(dir: &Path) -> Option<Self> {
        let program = require(tools::program("tinyproxy"))?;
        let port = ports::free();
        let settings = format!("Listen 127.0.0.1\nPort {port}\nTimeout 60\nBasicAuth user hunter2\n");
        Some(Self::start(
            Command::new(program).args(["-d", "-c"]),
            dir,
            port,
            &settings,
        ))
    }

    fn nginx(dir: &Path, port: u16, servers: &str) -> Option<Self> {
        let mut command = Command::new(require(tools::program("/usr/sbin/nginx"))?);
        command.args(["-e", "/dev/null", "-p"]).arg(dir).arg("-c");
        let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path tmp;"));
        let http = format!("access_log off; {} {servers}", paths.concat());
        let settings = format!("daemon off; master_process off; pid pid; events {{}} http {{ {http} }}");
        Some(Self::start(&mut command, dir, port, &settings))
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn nginx_tls(port: u16, tls: &Material) -> String {
    let cert = tls.server.cert.display();
    let key = tls.server.key.display();
    format!("listen 127.0.0.1:{port} ssl; ssl_certificate {cert}; ssl_certificate_key {key};")
}

/// The proxy forwards the request for http, and opens a tunnel after the redirect to https.
#[test]
fn discovery_follows_a_redirect_and_logs_in_without_logging_secrets() {
    let dir = TestDir::new();
    let tls = Material::create(&dir.path().join("tls"));
    let keeper = Node::start(Config::new(binary(), dir.path()).flag("--serve-discovery"));
    let http = ports::free();
    let https = ports::free();
    let service = keeper.config.client_url();
    fs::write(dir.path().join("users"), "web:{PLAIN}hunter@3\n").unwrap();
    let servers = format!(
        "server {{ listen 127.0.0.1:{http}; return 301 https://127.0.0.1:{https}$request_uri; }}
         server {{ {} auth_basic kv; auth_basic_user_file users; location / {{ proxy_pass {service}; }} }}",
        nginx_tls(https, &tls)
    );
    let Some(_nginx) = Daemon::nginx(dir.path(), https, &servers) else {
        return;
    };
    let Some(proxy) = Daemon::tinyproxy(dir.path()) else {
        return;
    };
    let url = request(keeper.address(), "GET", "/new?size=1", &[], b"")
        .unwrap()
        .text();
    let token = url.rsplit('/').next().unwrap();
    for (ca_variable, web_login, proxy_login, wanted) in [
        (
            "SSL_CERT_FILE",
            "web:hunter%403@",
            "",
            "407 Proxy Authentication Required",
        ),
        (
            "SSL_CERT_FILE",
            "web:hunter4@",
            "user:hunter2@",
            "check the user and password in --discovery",
        ),
        (
            "ETCD_DISCOVERY_CACERT",
            "web:hunter%403@",
            "user:hunter2@",
            "ready to serve client requests",
        ),
    ] {
        let proxy = format!("--discovery-proxy={proxy_login}127.0.0.1:{}", proxy.port);
        let mut config = members(dir.path(), 1, |config| config.flag(&proxy)).remove(0);
        config.env = vec![
            (
                "ETCD_DISCOVERY".into(),
                format!("http://{web_login}127.0.0.1:{http}//{token}/"),
            ),
            (ca_variable.into(), tls.ca.display().to_string()),
        ];
        let node = Node::launch(config);
        wait_for_log(&node, wanted);
        let log = node.log();
        assert!(!log.contains("hunter") && !log.contains(token), "{log}");
    }
}

#[test]
fn quoratectl_uses_the_proxy_of_its_environment() {
    let dir = TestDir::new();
    let Some(proxy) = Daemon::tinyproxy(dir.path()) else {
        return;
    };
    let node = keeper(binary(), &dir);
    // As in Go, only the lower-case name bypasses the proxy.
    let endpoint = format!("--endpoints=http://LOCALHOST:{}", node.config.client_port);
    for (variable, line) in [
        ("HTTPS_PROXY", format!("{endpoint} put key value")),
        ("http_proxy", format!("v2 --no-sync {endpoint} set key value")),
    ] {
        let run = |login: &str, no_proxy: &str| {
            let mut command = Command::new(quoratectl());
            command.args(line.split(' ')).env_clear().env("NO_PROXY", no_proxy);
            outcome(command.env(variable, format!("http://{login}127.0.0.1:{}", proxy.port)))
        };
        run("user:hunter2@", "").unwrap();
        run("", "localhost").unwrap();
        let error = run("", "").unwrap_err();
        assert!(error.contains("proxy http://127.0.0.1"), "{error}");
    }
}

#[test]
fn the_log_explains_an_http_proxy_between_members() {
    let dir = TestDir::new();
    let tls = Material::create(&dir.path().join("tls"));
    let http = ports::free();
    let https = ports::free();
    let server = format!(
        "server {{ listen 127.0.0.1:{http}; {} return 502; }}",
        nginx_tls(https, &tls)
    );
    let Some(_nginx) = Daemon::nginx(dir.path(), https, &server) else {
        return;
    };
    let urls = [format!("http://127.0.0.1:{http}"), format!("https://127.0.0.1:{https}")];
    let mut config = Config::new(binary(), dir.path());
    config.peer_tls = Some(tls);
    config.initial_cluster = format!("default={},a={},b={}", config.peer_url(), urls[0], urls[1]);
    let node = Node::launch(config);
    for url in urls {
        let explains = |line: &str| line.contains(&url) && line.contains("must forward TCP");
        until(&format!("advice about {url}"), WAIT_TIMEOUT, || {
            node.log().lines().any(explains).then_some(())
        });
    }
}
