//! SPIFFE IDs as the names of users and members. `src/server/tests/ports/peers.rs` has the matrix for members.

use std::process::Command;

use quorate_kit::tls::{ClientFiles, Material, Pair};
use quorate_kit::wait::until;
use quorate_kit::{Node, requires};
use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair, SanType};

use super::permissions::LIMIT;
use super::*;
use crate::support::{TestDir, config};

const APP: &str = "spiffe://example.org/shop/app";
const TRUST: &str = "--client-cert-trust-domain=example.org";

/// Who a client is, judged by what it may write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Is {
    Root,
    /// The user [`APP`].
    App,
    /// It has a name, but no permissions.
    Unknown,
    Nameless,
    /// Its handshake fails.
    Refused,
}

struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

impl Authority {
    /// With `domain`, a name constraint permits only URIs there.
    fn new(name: &str, domain: Option<&str>) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // The library can't write constraints on URIs.
        params.custom_extensions.extend(domain.map(|domain| {
            let wrap = |content: Vec<u8>, tag| [vec![tag, u8::try_from(content.len()).unwrap()], content].concat();
            let encoded = [0x86, 0x30, 0xa0, 0x30].into_iter().fold(domain.into(), wrap);
            rcgen::CustomExtension::from_oid_content(&[2, 5, 29, 30], encoded)
        }));
        let key = KeyPair::generate().unwrap();
        Self {
            pem: params.self_signed(&key).unwrap().pem(),
            issuer: Issuer::new(params, key),
        }
    }

    fn write(&self, params: &CertificateParams, pair: &Pair) {
        let key = KeyPair::generate().unwrap();
        std::fs::write(&pair.cert, params.signed_by(&key, &self.issuer).unwrap().pem()).unwrap();
        std::fs::write(&pair.key, key.serialize_pem()).unwrap();
    }
}

fn leaf(common_name: &str, uris: &[&str]) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "test");
    if !common_name.is_empty() {
        params.distinguished_name.push(DnType::CommonName, common_name);
    }
    params.subject_alt_names = uris
        .iter()
        .map(|uri| SanType::URI((*uri).try_into().unwrap()))
        .collect();
    params
}

/// A member with the users `root` and [`APP`] in both APIs. The latter may write the key `a`, and not `x`.
struct Site {
    node: Node,
    dir: TestDir,
}

impl Site {
    fn start(authorities: &[&Authority], flags: &[&str]) -> Self {
        let (mut config, dir) = config();
        let material = Material::create(&dir.path().join("tls"));
        let mut trusted = std::fs::read_to_string(&material.ca).unwrap();
        trusted.extend(authorities.iter().map(|authority| &authority.pem[..]));
        std::fs::write(&material.ca, trusted).unwrap();
        let admin = material.client_files();
        config.tls = Some(material);
        config.metrics_port = Some(quorate_kit::ports::free());
        config.extra.extend(flags.iter().map(|flag| (*flag).to_owned()));
        let audit = format!("--audit-log-output={}", dir.path().join("audit.log").display());
        let node = Node::start(config.flag(QUICK).flag(&audit));
        let site = Self { node, dir };
        for (path, body) in [
            ("users/root", r#"{"user":"root","password":"secret"}"#.to_owned()),
            (
                "roles/some",
                r#"{"role":"some","permissions":{"kv":{"write":["/a"]}}}"#.to_owned(),
            ),
            (
                &format!("users/{}", APP.replace('/', "%2F")),
                format!(r#"{{"user":"{APP}","password":"unused","roles":["some"]}}"#),
            ),
            ("enable", String::new()),
        ] {
            let response = site.curl(&admin, "PUT", &format!("/v2/auth/{path}"), &body);
            assert!(matches!(response, (200 | 201, _)), "{path}: {response:?}");
        }
        let root = set_up(&log_in(&site.node.rpc(), "root", "secret").unwrap());
        add_user(&root, APP, "").unwrap();
        grant_role(&root, APP, "some").unwrap();
        site
    }

    fn client(&self, authority: &Authority, params: &CertificateParams) -> ClientFiles {
        let mut files = self.node.config.tls.as_ref().unwrap().client_files();
        files.client = Pair {
            cert: self.dir.path().join("own.pem"),
            key: self.dir.path().join("own.key"),
        };
        authority.write(params, &files.client);
        files
    }

    fn rpc(&self, files: &ClientFiles) -> Rpc {
        Rpc::with_client_files(&self.node.config.client_url(), files, LIMIT)
    }

    /// The status is 0 if there is no response.
    fn curl(&self, files: &ClientFiles, method: &str, path: &str, body: &str) -> (u16, String) {
        let mut curl = Command::new("curl");
        curl.args([
            "-s",
            "--noproxy",
            "*",
            "-m",
            "60",
            "-w",
            "%{http_code}",
            "-X",
            method,
            "-d",
            body,
        ]);
        curl.args(["-H", "X-Quorate-Console: on", "-H", "Content-Type: application/json"]);
        curl.arg("--cacert").arg(&files.ca);
        curl.arg("--cert").arg(&files.client.cert);
        curl.arg("--key").arg(&files.client.key);
        let output = curl.arg(self.node.config.client_url() + path).output().unwrap();
        let mut text = String::from_utf8(output.stdout).unwrap();
        let status = text.split_off(text.len() - 3);
        (status.parse().unwrap(), text)
    }

    fn assert_is(&self, files: &ClientFiles, expected: Is, case: &str) {
        let rpc = self.rpc(files);
        let json = [r#"{"key":"YQ=="}"#, r#"{"key":"eA=="}"#];
        let grpc = ["a", "x"].map(|key| put(&rpc, key).is_ok());
        let console = json.map(|body| self.curl(files, "POST", "/console/api/v3/kv/put", body).0);
        let v2 = ["a", "x"].map(|key| self.curl(files, "PUT", &format!("/v2/keys/{key}?value=1"), "").0);
        let allowed = [matches!(expected, Is::Root | Is::App), expected == Is::Root];
        assert_eq!(grpc, allowed, "gRPC: {case}");
        for (api, statuses) in [("console", console), ("v2", v2)] {
            let found = statuses.map(|status| (matches!(status, 200 | 201), status == 0));
            let wanted = allowed.map(|is_allowed| (is_allowed, expected == Is::Refused));
            assert_eq!(found, wanted, "{api}: {case}: {statuses:?}");
        }
        let status = manage(&rpc, "/etcdserverpb.Maintenance/Status", ());
        assert_eq!(status.is_err(), expected == Is::Refused, "{case}: {status:?}");
        // As in etcd, the gateway takes no user from a certificate, and refuses one that has a name.
        let (status, text) = self.curl(files, "POST", "/v3/kv/put", json[0]);
        match expected {
            Is::Refused => assert_eq!(status, 0, "{case}"),
            Is::Nameless => assert!(text.contains(EMPTY), "{case}: {text}"),
            _ => assert!(status == 400 && text.contains("CommonName"), "{case}: {text}"),
        }
        // Unlike in etcd, the name is no obstacle to a login.
        let (_, text) = self.curl(
            files,
            "POST",
            "/v3/auth/authenticate",
            r#"{"name":"nobody","password":"x"}"#,
        );
        assert_eq!(
            text.contains("invalid user ID or password"),
            expected != Is::Refused,
            "{case}: {text}"
        );
    }
}

#[test]
fn access_matrix() {
    use Is::{App, Nameless, Refused, Root, Unknown};
    requires!(program("curl"));
    let open = Authority::new("open", None);
    let ours = Authority::new("ours", Some("example.org"));
    let theirs = Authority::new("theirs", Some("other.org"));
    let without = Site::start(&[&open, &ours, &theirs], &[]);
    let with = Site::start(&[&open, &ours, &theirs], &[TRUST]);
    let mut authority = leaf("", &[APP]);
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    // The last two columns: who the client is without the flag, and with it.
    for (case, issuer, params, before, after) in [
        ("an ID", &open, leaf("", &[APP]), Nameless, App),
        ("an ID and a common name", &open, leaf("root", &[APP]), Root, App),
        (
            "the ID of no user",
            &open,
            leaf("root", &["spiffe://example.org/root"]),
            Root,
            Unknown,
        ),
        ("a common name", &open, leaf("root", &[]), Root, Root),
        ("no name", &open, leaf("", &[]), Nameless, Nameless),
        ("two URIs", &open, leaf("root", &[APP, "urn:other"]), Root, Refused),
        (
            "another domain",
            &open,
            leaf("root", &["spiffe://other.org/shop/app"]),
            Root,
            Refused,
        ),
        (
            "a subdomain",
            &open,
            leaf("", &["spiffe://a.example.org/shop/app"]),
            Nameless,
            Refused,
        ),
        (
            "another scheme",
            &open,
            leaf("root", &["https://example.org/shop/app"]),
            Root,
            Refused,
        ),
        (
            "another spelling",
            &open,
            leaf("", &["spiffe://example.org/a/../shop/app"]),
            Nameless,
            Refused,
        ),
        ("an authority", &open, authority, Nameless, Refused),
        ("within a constraint", &ours, leaf("", &[APP]), Nameless, App),
        ("against a constraint", &theirs, leaf("", &[APP]), Refused, Refused),
        ("an ID as the common name", &theirs, leaf(APP, &[]), App, Refused),
    ] {
        without.assert_is(
            &without.client(issuer, &params),
            before,
            &format!("{case}, without the flag"),
        );
        with.assert_is(&with.client(issuer, &params), after, case);
    }
}

#[test]
fn limits_the_audit_log_and_refusals_name_the_id() {
    const SLOW: &str = "spiffe://example.org/slow";
    requires!(program("curl"));
    let ca = Authority::new("open", None);
    let site = Site::start(&[&ca], &[TRUST, &format!("--user-rate-limits={SLOW}=1")]);
    site.assert_is(&site.client(&ca, &leaf("root", &[APP])), Is::App, "an ID");
    let is_logged = |file: &std::path::Path, texts: &[&str]| {
        until(&texts.join(" "), LIMIT, || {
            let log = std::fs::read_to_string(file).unwrap();
            let has_all = |line: &str| texts.iter().all(|text| line.contains(text));
            log.lines().any(has_all).then_some(())
        });
    };
    for api in ["grpc", "console", "v2", "gateway"] {
        let texts = [&format!(r#""api":"{api}""#)[..], &format!(r#""user":"{APP}""#)];
        is_logged(&site.dir.path().join("audit.log"), &texts);
    }

    let root = log_in(&site.node.rpc(), "root", "secret").unwrap();
    add_user(&root, SLOW, "").unwrap();
    grant_role(&root, SLOW, "some").unwrap();
    let slow = site.rpc(&site.client(&ca, &leaf("root", &[SLOW])));
    let limited = (0..100).find_map(|_| get(&slow, "a").err()).unwrap();
    assert_eq!(limited.code(), tonic::Code::ResourceExhausted);

    let foreign = site.rpc(&site.client(&ca, &leaf("", &["spiffe://other.org/app"])));
    get(&foreign, "a").unwrap_err();
    let texts = ["spiffe://other.org/app", "is not in the trust domain example.org"];
    is_logged(&site.node.config.log_file(), &texts);
}

#[test]
fn members_with_nothing_but_an_id_form_a_cluster() {
    const MEMBER: &str = "spiffe://example.org/kv";
    let flag = format!("--peer-cert-allowed-uri={MEMBER}");
    let mut cluster = members(2).with_peer_tls().flag(&flag).prepare();
    let material = cluster.peer_tls().unwrap();
    let ca = Authority::new("ours", Some("example.org"));
    std::fs::write(&material.ca, &ca.pem).unwrap();
    ca.write(&leaf("", &[MEMBER]), &material.server);
    cluster.start_all();
    put(&cluster[0].rpc(), "a").unwrap();
    // Bitnami's entrypoint waits for this text.
    cluster.wait_for("etcd's line about a connection", |cluster| {
        let log = cluster[0].log();
        if log.contains("established TCP streaming connection with remote peer") {
            Ok(())
        } else {
            Err(log)
        }
    });
}
