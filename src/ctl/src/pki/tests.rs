//! The commands on real directories.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, DnType, DnValue, IsCa, KeyPair, KeyUsagePurpose};
use serde_json::Value;
use tempfile::TempDir;

use super::load;

struct Output {
    status: u8,
    out: String,
    err: String,
}

/// A directory for one test, and the commands in it.
struct Pki(TempDir);

impl Pki {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// A directory with the member `m0` and the client `root`.
    fn created() -> Self {
        let pki = Self::new();
        pki.ok("init --member m0=10.0.0.1,m0.example");
        pki
    }

    fn path(&self, file: &str) -> std::path::PathBuf {
        self.0.path().join("pki").join(file)
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap()
    }

    fn call(&self, command: &str) -> Output {
        let mut words: Vec<_> = ["pki"].into_iter().chain(command.split(' ')).map(Into::into).collect();
        words.push("--dir".into());
        words.push(self.path("").into());
        let mut out = Vec::new();
        let mut err = Vec::new();
        let status = crate::run_own_command(words.into_iter(), &mut out, &mut err);
        let [out, err] = [out, err].map(|text| String::from_utf8(text).unwrap());
        assert!(!out.contains("PRIVATE") && !err.contains("PRIVATE"), "{out}{err}");
        Output { status, out, err }
    }

    fn ok(&self, command: &str) -> String {
        let said = self.call(command);
        assert_eq!(said.status, 0, "{command}: {}{}", said.out, said.err);
        said.out
    }

    /// A command that must fail and say `why`.
    fn fails(&self, command: &str, status: u8, why: &str) {
        let said = self.call(command);
        assert_eq!(said.status, status, "{command}: {}{}", said.out, said.err);
        assert!(said.err.contains(why), "{command}: {}", said.err);
    }

    fn shown(&self) -> Vec<Value> {
        let shown: Value = serde_json::from_str(&self.ok("show --output json")).unwrap();
        shown.as_array().unwrap().clone()
    }

    fn shown_file(&self, end: &str) -> Value {
        let all = self.shown();
        let found = all.iter().find(|one| one["file"].as_str().unwrap().ends_with(end));
        found.unwrap_or_else(|| panic!("no {end} in {all:?}")).clone()
    }

    fn problems(&self) -> Vec<String> {
        let all = self.shown();
        let problems = all.iter().filter_map(|one| one["problem"].as_str());
        problems.map(str::to_owned).collect()
    }
}

const SERVER: &str = "members/m0/server.pem";
const SERVER_KEY: &str = "members/m0/server-key.pem";

#[test]
fn init_creates_a_ca_and_certificates_for_all() {
    let pki = Pki::new();
    let out = pki.ok("init --member m0=10.0.0.1,m0.example --member m1=::2");
    assert!(out.contains("--peer-cert-allowed-cn=quorate-peer"), "{out}");
    let mode = |file: &str| fs::metadata(pki.path(file)).unwrap().permissions().mode() & 0o777;
    for key in ["ca-key.pem", SERVER_KEY, "clients/root/client-key.pem"] {
        assert_eq!(mode(key), 0o600, "{key}");
    }
    assert_eq!((mode(""), mode("members"), mode("members/m0")), (0o700, 0o700, 0o700));

    let key = load::certificates(&pki.path(SERVER)).unwrap()[0].public_key.len();
    assert_eq!(key, 91, "a P-256 key");
    let server = pki.shown_file(SERVER);
    let names = serde_json::json!(["10.0.0.1", "m0.example", "localhost", "127.0.0.1", "::1"]);
    assert_eq!(server["names"], names);
    assert_eq!(server["usages"], serde_json::json!(["signature", "server", "client"]));
    let peer = pki.shown_file("m1/peer.pem");
    assert_eq!(peer["names"], serde_json::json!(["::2"]));
    assert_eq!(peer["subject"], "CN=quorate-peer, OU=m1");
    let client = pki.shown_file("client.pem");
    assert_eq!(client["subject"], "CN=root");
    assert_eq!(client["usages"], serde_json::json!(["signature", "client"]));
    assert_eq!(pki.problems(), Vec::<String>::new());
    let days = |file: &str| {
        let read = load::certificates(&pki.path(file)).unwrap();
        read[0].lifetime().as_hours() / 24
    };
    assert_eq!((days("ca.pem"), days(SERVER)), (3650, 365));
}

#[test]
fn a_second_init_changes_nothing_and_adds_what_is_missing() {
    let pki = Pki::created();
    let files = ["ca.pem", "ca-key.pem", SERVER, SERVER_KEY];
    let all = || files.map(|file| pki.read(file));
    let before = all();
    let out = pki.ok("init --member m0=m0.example,10.0.0.1");
    assert!(out.contains("exist already"), "{out}");
    pki.ok("init --member m0=m0.example,10.0.0.1 --member m1=10.0.0.2 --client alice");
    assert_eq!(all(), before);
    assert!(pki.path("members/m1/peer.pem").exists() && pki.path("clients/alice/client.pem").exists());
    assert_eq!(pki.problems(), Vec::<String>::new());

    pki.fails("init --member m0=10.0.0.9", 1, "--change-names");
    assert_eq!(all(), before);
    pki.ok("init --member m0=10.0.0.9 --change-names");
    assert_eq!(pki.read(SERVER_KEY), before[3]);
    assert_eq!(pki.shown_file("m0/peer.pem")["names"], serde_json::json!(["10.0.0.9"]));
    assert_eq!(pki.problems(), Vec::<String>::new());

    // A run that was interrupted between key and certificate.
    let key = pki.read(SERVER_KEY);
    fs::remove_file(pki.path(SERVER)).unwrap();
    pki.ok("init --member m0=10.0.0.9");
    assert_eq!((pki.read(SERVER_KEY), pki.problems()), (key, Vec::new()));
}

#[test]
fn the_first_client_is_root_and_only_the_first() {
    let pki = Pki::new();
    pki.ok("init --client admin");
    pki.ok("init --member m0=10.0.0.1");
    assert!(!pki.path("clients/root").exists());
}

#[test]
fn pods_share_one_certificate() {
    let pki = Pki::new();
    pki.ok("init --kubernetes etcd.prod --cluster-domain k8s.example.");
    let server = pki.shown_file("members/etcd/server.pem")["names"].to_string();
    for name in [
        "*.etcd.prod.svc.k8s.example",
        "*.etcd.prod.svc",
        "etcd-client.prod.svc",
        "localhost",
    ] {
        assert!(server.contains(&format!("\"{name}\"")), "{name}: {server}");
    }
    let peer = pki.shown_file("members/etcd/peer.pem")["names"].to_string();
    assert!(peer.contains("*.etcd.prod.svc") && !peer.contains("client") && !peer.contains("localhost"));
}

#[test]
fn wrong_command_lines_are_refused_before_anything_is_written() {
    let pki = Pki::new();
    for (command, why) in [
        ("init --member m0", "names no host"),
        ("init --member a/b=10.0.0.1", "slash"),
        (
            "init --member m0=10.0.0.1 --member m0=10.0.0.2",
            "--member names m0 twice",
        ),
        ("init --member etcd=10.0.0.1 --kubernetes etcd.prod", "twice"),
        ("init --client a --client a", "--client names a twice"),
        ("init --member m0=https://m0:2380", "without scheme"),
        ("init --member m0=münchen.example", "xn--"),
        ("init --client quorate-peer", "reserved"),
        ("init --lifetime 0d", "longer than 0"),
        ("init --lifetime 365", "expected"),
        ("init --client-service x", "--kubernetes"),
        ("rotate-ca", "Usage"),
        ("show --output yaml", "yaml"),
    ] {
        pki.fails(command, 2, why);
    }
    assert!(!pki.path("").exists());
}

#[test]
fn failures_say_what_to_do() {
    let pki = Pki::new();
    for command in ["renew", "show", "rotate-ca begin"] {
        pki.fails(command, 1, "quoratectl pki init");
    }
    fs::write(pki.0.path().join("pki"), "a file").unwrap();
    pki.fails("renew", 1, "open the folder");
    pki.fails("init", 1, "pki");

    let pki = Pki::created();
    let key = pki.path("ca-key.pem");
    fs::rename(&key, pki.path("moved")).unwrap();
    pki.ok("init --member m0=10.0.0.1,m0.example"); // nothing is missing, so no key is needed
    pki.ok("renew");
    pki.fails("init --client bob", 1, "rotate-ca begin");
    pki.fails("renew --within 2y", 1, "ca-key.pem is missing");
    fs::copy(pki.path(SERVER_KEY), &key).unwrap();
    pki.fails("init --client bob", 1, "belongs to no certificate in");
    fs::write(&key, "no key").unwrap();
    pki.fails("init --client bob", 1, "ca-key.pem");
    fs::rename(pki.path("moved"), &key).unwrap();
    fs::remove_file(pki.path("ca.pem")).unwrap();
    pki.fails("init --client bob", 1, "copy it back");
    assert!(!pki.path("clients/bob").exists());
}

#[test]
fn renewal_fails_while_the_ca_is_about_to_expire() {
    let pki = Pki::new();
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = (std::time::SystemTime::now() + std::time::Duration::from_secs(3 * 86_400)).into();
    fs::create_dir(pki.path("")).unwrap();
    fs::write(pki.path("ca.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
    fs::write(pki.path("ca-key.pem"), key.serialize_pem()).unwrap();
    pki.ok("init --member m0=10.0.0.1");
    let said = pki.call("renew");
    assert!(said.status != 0 && said.err.contains("rotate-ca begin"), "{}", said.err);
}

#[test]
fn renewal_keeps_names_usages_and_keys() {
    let pki = Pki::created();
    let out = pki.ok("renew");
    assert!(out.contains("nothing to renew") && out.contains("in 365 days"), "{out}");
    let before = (pki.shown_file(SERVER), pki.read(SERVER_KEY));
    fs::set_permissions(pki.path(SERVER), PermissionsExt::from_mode(0o640)).unwrap();
    let out = pki.ok("renew --within 2y");
    assert_eq!(out.matches("renewed").count(), 3, "{out}");
    let after = (pki.shown_file(SERVER), pki.read(SERVER_KEY));
    for field in ["subject", "names", "usages", "issuer"] {
        assert_eq!(before.0[field], after.0[field], "{field}");
    }
    assert_ne!(before.0["serial"], after.0["serial"]);
    assert_eq!(before.1, after.1);
    let mode = fs::metadata(pki.path(SERVER)).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o640, "the mode that the user has set stays");

    // The private key may be kept elsewhere.
    fs::remove_file(pki.path(SERVER_KEY)).unwrap();
    pki.ok("renew --within 2y");
    assert!(!pki.path(SERVER_KEY).exists());
    fs::write(pki.path(SERVER_KEY), after.1).unwrap();
    assert_eq!(pki.problems(), Vec::<String>::new());
    pki.ok("renew --within 2y --new-keys");
    assert_ne!(pki.read(SERVER_KEY), before.1);
    assert_eq!(pki.problems(), Vec::<String>::new());
}

#[test]
fn renewal_repairs_a_certificate_whose_key_was_replaced() {
    let pki = Pki::created();
    fs::copy(pki.path("members/m0/peer-key.pem"), pki.path(SERVER_KEY)).unwrap();
    assert_eq!(pki.problems(), ["its key belongs to another certificate"]);
    let out = pki.ok("renew");
    assert!(out.contains("its key belongs to another certificate"), "{out}");
    assert_eq!(pki.problems(), Vec::<String>::new());
}

#[test]
fn a_link_stays_a_link_when_its_file_is_renewed() {
    let pki = Pki::created();
    let elsewhere = pki.0.path().join("server.pem");
    fs::rename(pki.path(SERVER), &elsewhere).unwrap();
    symlink(&elsewhere, pki.path(SERVER)).unwrap();
    let before = fs::read(&elsewhere).unwrap();
    pki.ok("renew --within 2y");
    assert!(pki.path(SERVER).is_symlink());
    assert_ne!(fs::read(&elsewhere).unwrap(), before);
}

#[test]
fn certificates_expire_with_their_ca() {
    let pki = Pki::new();
    let said = pki.call("init --member m0=10.0.0.1 --ca-lifetime 30d");
    assert!(
        said.status == 0 && said.err.matches("the CA expires").count() == 1,
        "{}",
        said.err
    );
    assert_eq!(
        pki.shown_file(SERVER)["not_after"],
        pki.shown_file("ca.pem")["not_after"]
    );
    pki.ok("renew");
    pki.fails("renew --within 1y", 1, "longer than its CA");
    pki.ok("rotate-ca begin");
    pki.ok("rotate-ca reissue");
    let read = load::certificates(&pki.path(SERVER)).unwrap();
    assert_eq!(
        read[0].lifetime().as_hours() / 24,
        365,
        "the old CA has no say any more"
    );
}

#[test]
fn the_ca_is_replaced_in_three_steps() {
    let pki = Pki::created();
    pki.fails("rotate-ca reissue", 1, "rotate-ca begin");
    assert!(pki.ok("rotate-ca finish").contains("no rotation"));
    let old = pki.read("ca.pem");
    let old_key = pki.read("ca-key.pem");

    let out = pki.ok("rotate-ca begin");
    assert!(
        out.contains("rotate-ca reissue") && out.contains("reloaded changed tls files"),
        "{out}"
    );
    let both = pki.read("ca.pem");
    assert!(both.starts_with(&old) && both.matches("BEGIN").count() == 2);
    assert!(pki.ok("rotate-ca begin").contains("already"));
    assert_eq!(pki.read("ca.pem"), both);
    pki.fails("rotate-ca finish", 1, "rotate-ca reissue");
    pki.ok("init --client bob"); // the old CA still works
    assert_eq!(pki.problems(), Vec::<String>::new());

    let issuer = pki.shown_file(SERVER)["issuer"].clone();
    pki.ok("rotate-ca reissue");
    assert_ne!(pki.shown_file(SERVER)["issuer"], issuer);
    assert_ne!(pki.read("ca-key.pem"), old_key);
    assert!(pki.ok("show").contains("rotate-ca reissue"));
    pki.ok("rotate-ca reissue");
    pki.fails("rotate-ca begin", 1, "rotate-ca finish");
    pki.ok("init --client carol");
    assert_eq!(pki.problems(), Vec::<String>::new());

    pki.ok("rotate-ca finish");
    let new = pki.read("ca.pem");
    assert!(both.ends_with(&new) && new.matches("BEGIN").count() == 1);
    pki.ok("rotate-ca finish");
    assert_eq!(pki.problems(), Vec::<String>::new());
    let mut left: Vec<_> = fs::read_dir(pki.path(""))
        .unwrap()
        .map(|file| file.unwrap().file_name())
        .collect();
    left.sort();
    assert_eq!(left, ["ca-key.pem", "ca.pem", "clients", "members"]);
}

#[test]
fn interrupted_steps_are_completed_by_the_same_command() {
    let pki = Pki::created();
    let old = pki.read("ca.pem");
    pki.ok("rotate-ca begin");
    fs::write(pki.path("ca.pem"), &old).unwrap(); // the new key was written, its certificate not
    pki.fails("rotate-ca reissue", 1, "rotate-ca begin");
    pki.ok("rotate-ca begin");
    // One certificate can't be replaced, so the step is not complete.
    let server = pki.read(SERVER);
    fs::write(pki.path(SERVER), "malformed").unwrap();
    pki.fails("rotate-ca reissue", 1, "server.pem");
    pki.fails("rotate-ca finish", 1, "rotate-ca reissue");
    fs::write(pki.path(SERVER), server).unwrap();
    pki.ok("rotate-ca reissue");
    assert_eq!(pki.problems(), Vec::<String>::new());
    pki.ok("rotate-ca finish");
    assert_eq!(pki.problems(), Vec::<String>::new());
}

#[test]
fn a_ca_whose_key_is_lost_can_be_replaced() {
    let pki = Pki::created();
    fs::remove_file(pki.path("ca-key.pem")).unwrap();
    for step in ["begin", "reissue", "finish"] {
        pki.ok(&format!("rotate-ca {step}"));
    }
    assert_eq!(
        pki.shown().iter().filter(|one| one["names"] == one["subject"]).count(),
        0
    );
    assert_eq!(pki.read("ca.pem").matches("BEGIN").count(), 1);
    assert_eq!(pki.problems(), Vec::<String>::new());
}

/// A CA as other programs make them, with several attributes of several types.
fn foreign_ca(dir: &Path, common_name: &str) {
    let mut params = CertificateParams::default();
    let name = &mut params.distinguished_name;
    name.push(DnType::CountryName, DnValue::PrintableString("CH".try_into().unwrap()));
    name.push(DnType::OrganizationName, "Example AG");
    name.push(DnType::CommonName, common_name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap();
    fs::create_dir_all(dir).unwrap();
    fs::write(dir.join("ca.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
    fs::write(dir.join("ca-key.pem"), key.serialize_pem()).unwrap();
}

#[test]
fn a_ca_that_another_program_made_works() {
    let pki = Pki::new();
    foreign_ca(&pki.path(""), "etcd-ca");
    pki.ok("init --member m0=10.0.0.1");
    assert_eq!(pki.shown_file(SERVER)["issuer"], pki.shown_file("ca.pem")["subject"]);
    assert_eq!(pki.problems(), Vec::<String>::new());
}

#[test]
fn text_in_certificates_stays_text() {
    let pki = Pki::new();
    foreign_ca(&pki.path(""), "a\u{1b}[2J\nb\u{202e}");
    pki.ok("init --member m0=10.0.0.1");
    for command in ["show", "show --output json"] {
        let out = pki.ok(command);
        assert!(
            out.contains("u{1b}[2J") && !out.contains(['\u{1b}', '\u{202e}']),
            "{out}"
        );
    }
    assert!(pki.ok("show").contains(r"a\u{1b}[2J\nb\u{202e}"));
}

#[test]
fn init_prints_the_flags_of_what_it_was_given() {
    let pki = Pki::created();
    let said = pki.ok("init --client zoo");
    assert!(
        said.contains("zoo/client-key.pem") && !said.contains("member"),
        "{said}"
    );
    let said = pki.ok("init --member m1=10.0.0.2");
    assert!(said.contains("Start m1 with") && !said.contains("etcdctl"), "{said}");
}
