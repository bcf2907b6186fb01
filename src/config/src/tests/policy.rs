//! A requested protection has no gap, or the member does not start.

use super::*;

const CLIENT_TLS: &str = "--listen-client-urls=https://0.0.0.0:1 --cert-file=c --key-file=k";
const PEER_TLS: &str = "--listen-peer-urls=https://0.0.0.0:2 --peer-cert-file=c --peer-key-file=k";
const WAY_OUT: &str = ". To start all the same, as etcd would, set ETCD_UNSAFE_LENIENT_SECURITY=true";

/// `CLIENTS` and `PEERS` stand for TLS on all addresses, without the certificates of others.
fn load_line(line: &str, env: &[(&str, &str)]) -> Result<Loaded, Exit> {
    let line = line.replace("CLIENTS", CLIENT_TLS).replace("PEERS", PEER_TLS);
    let mut args = vec!["--advertise-client-urls=https://h:1"];
    args.extend(line.split_whitespace());
    load_with(&args, env)
}

fn error(loaded: Result<Loaded, Exit>) -> String {
    loaded.err().map_or_default(|exit| exit.error().unwrap().to_owned())
}

#[test]
fn a_contradiction_is_refused_until_it_is_mended_or_the_member_is_lenient() {
    let open_peers = "--client-cert-auth asks for certificates, but --listen-peer-urls has";
    for (line, reason, remedy) in [
        (
            "CLIENTS --client-cert-auth",
            "--client-cert-auth would accept a certificate from any CA that the system trusts: add --trusted-ca-file",
            "--trusted-ca-file=a",
        ),
        (
            "PEERS --peer-client-cert-auth",
            "--peer-client-cert-auth would accept a certificate from any CA that the system trusts: add \
             --peer-trusted-ca-file",
            "--peer-trusted-ca-file=a",
        ),
        (
            "CLIENTS --trusted-ca-file=a --listen-client-urls=https://0.0.0.0:1,http://10.0.0.1:3",
            "--trusted-ca-file asks for certificates, but --listen-client-urls has http://10.0.0.1:3, which other \
             hosts can reach without TLS: use https, or listen on 127.0.0.1",
            "--listen-client-urls=https://0.0.0.0:1,http://127.0.0.1:3",
        ),
        (
            "CLIENTS --trusted-ca-file=a --listen-client-http-urls=http://[::]:3",
            "--listen-client-http-urls has http://[::]:3",
            "--listen-client-http-urls=https://[::]:3",
        ),
        (
            "CLIENTS --trusted-ca-file=a --listen-metrics-urls=http://0.0.0.0:3 --metrics-client-cert-auth",
            "--metrics-client-cert-auth asks for certificates, but --listen-metrics-urls has http://0.0.0.0:3",
            "--listen-metrics-urls=https://0.0.0.0:3",
        ),
        (
            "PEERS --peer-trusted-ca-file=a --listen-peer-urls=http://0.0.0.0:2",
            "--peer-trusted-ca-file asks for certificates, but --listen-peer-urls has http://0.0.0.0:2",
            "PEERS",
        ),
        (
            "CLIENTS --client-cert-auth --trusted-ca-file=a --listen-peer-urls=http://0.0.0.0:2",
            &format!(
                "{open_peers} http://0.0.0.0:2, where other hosts can act as members without one: use https, and add \
                 --peer-cert-file, --peer-key-file, --peer-trusted-ca-file"
            ),
            "PEERS --peer-trusted-ca-file=a",
        ),
        (
            "CLIENTS PEERS --client-cert-auth --trusted-ca-file=a",
            "where other hosts can act as members without one: add --peer-trusted-ca-file",
            "--peer-trusted-ca-file=a",
        ),
        (
            "CLIENTS --client-cert-auth --trusted-ca-file=a --peer-auto-tls --listen-peer-urls=http://0.0.0.0:2",
            open_peers,
            "--listen-peer-urls=https://0.0.0.0:2",
        ),
        (
            "--listen-client-urls=https://0.0.0.0:1 --auto-tls --trusted-ca-file=a",
            "--trusted-ca-file has no effect, because a member with --auto-tls verifies no certificates: add \
             --cert-file and --key-file",
            "CLIENTS",
        ),
        (
            "--listen-peer-urls=https://0.0.0.0:2 --peer-auto-tls --peer-trusted-ca-file=a",
            "a member with --peer-auto-tls verifies no certificates",
            "PEERS",
        ),
        (
            "CLIENTS --client-crl-file=r",
            "--client-crl-file has no effect on incoming connections, because they need no certificate: add \
             --trusted-ca-file",
            "--trusted-ca-file=a",
        ),
        (
            "PEERS --peer-cert-allowed-cn=m",
            "--peer-cert-allowed-cn has no effect on incoming connections",
            "--peer-trusted-ca-file=a",
        ),
        (
            "--cert-file=c --key-file=k",
            "--cert-file has no effect, because --listen-client-urls has no https URL",
            "CLIENTS",
        ),
        (
            "--peer-auto-tls --listen-peer-urls=http://0.0.0.0:2",
            "--peer-auto-tls has no effect, because --listen-peer-urls has no https URL",
            "--listen-peer-urls=https://0.0.0.0:2",
        ),
        (
            "CLIENTS PEERS --trusted-ca-file=a --peer-trusted-ca-file=b --peer-client-cert-file=o --peer-client-key-file=o",
            "a client's certificate may pass for a member's: list the members in --peer-cert-allowed-cn",
            "--peer-cert-allowed-cn=m",
        ),
    ] {
        let refusal = error(load_line(line, &[]));
        assert!(refusal.contains(reason), "{line}: {refusal}");
        assert_eq!(error(load_line(&format!("{line} {remedy}"), &[])), "", "{line}");
        let lenient = load_line(line, &[("ETCD_UNSAFE_LENIENT_SECURITY", "true")]).unwrap();
        let logged = Vec::from_iter(lenient.notices.iter().filter_map(|notice| notice.get("gap")?.as_str()));
        assert_eq!(logged, [refusal.strip_suffix(WAY_OUT).unwrap()], "{line}");
    }
}

#[test]
fn what_requests_nothing_or_stays_on_this_host_starts() {
    for line in [
        "--listen-client-urls=http://0.0.0.0:1 --listen-peer-urls=http://0.0.0.0:2",
        "--client-cert-auth=false --trusted-ca-file= --peer-cert-allowed-cn= --listen-peer-urls=http://0.0.0.0:2",
        "CLIENTS --trusted-ca-file=a --listen-client-http-urls=http://localhost:3,http://[::1]:3,unix://s",
        "CLIENTS --trusted-ca-file=a --listen-metrics-urls=http://0.0.0.0:3",
        "CLIENTS --listen-peer-urls=http://0.0.0.0:2",
        "PEERS --peer-trusted-ca-file=a --listen-client-urls=http://0.0.0.0:1",
        "--peer-cert-file=c --peer-key-file=k --peer-trusted-ca-file=a",
        // The mode `plaintext` of the chart and the controller.
        "CLIENTS --listen-client-urls=http://0.0.0.0:1 --listen-metrics-urls=https://0.0.0.0:3",
    ] {
        assert_eq!(error(load_line(line, &[])), "", "{line}");
    }
}

#[test]
fn all_gaps_are_named_as_the_user_has_written_them() {
    let variables = [
        ("ETCD_CLIENT_CERT_AUTH", "true"),
        ("ETCD_LISTEN_CLIENT_URLS", "http://0.0.0.0:1"),
    ];
    let refusal = error(load_line("", &variables));
    for part in [
        "trusts: add ETCD_TRUSTED_CA_FILE",
        "ETCD_CLIENT_CERT_AUTH asks for certificates, but ETCD_LISTEN_CLIENT_URLS has",
    ] {
        assert!(refusal.contains(part), "{refusal}");
    }
    let file = "listen-client-urls: http://0.0.0.0:1\nclient-transport-security:\n  client-cert-auth: true\n";
    let refusal = error(from_file(file));
    for part in [
        "trusts: add client-transport-security.trusted-ca-file",
        "client-transport-security.client-cert-auth in line 3 asks for certificates, but listen-client-urls in line 1",
        "set unsafe-lenient-security: true in the file",
    ] {
        assert!(refusal.contains(part), "{refusal}");
    }
    from_file(&format!("{file}unsafe-lenient-security: true")).unwrap();
}

#[test]
fn the_discovery_command_has_the_same_rules() {
    let refusal = error(load_with(&["discovery", "--client-cert-auth"], &[]));
    assert!(refusal.contains("add --trusted-ca-file"), "{refusal}");
}

#[test]
fn a_protection_under_a_wrong_key_is_refused() {
    let (clients, peers) = ("block client-transport-security", "block peer-transport-security");
    for (text, expected) in [
        (
            "name: a\nclient-cert-auth: true",
            "client-cert-auth in line 2 has no effect: set client-cert-auth in the file's block \
             client-transport-security.",
        ),
        ("trusted_ca_file: a", clients),
        ("client-transport-security: {client-cert-auht: true}", clients),
        ("client-transport-security: {ca-file: a}", clients),
        ("client-transport-security:\ncert-file: c", clients),
        ("peer-client-cert-auth: 'true'", peers),
        ("ETCD_PEER_TRUSTED_CA_FILE: a", peers),
        ("peer-transport-securty: {allowed-cn: [m]}", peers),
        ("peer-transport-security: {peer-cert-allowed-cn: m}", peers),
        ("auth: {require-auth: true}", "set require-auth at the top level"),
        ("peer-transport-security: {tls-min-version: TLS1.3}", "at the top level"),
        ("client-crl-file: r", "no key for --client-crl-file"),
        ("peer-transport-security: {crl-file: r}", "no key for --peer-crl-file"),
        ("client-transport-security: {allowed-cn: [a]}", "no effect in Quorate"),
        ("name: a\n---\nrequire-tls: true", "above the line \"---\""),
        (
            "peer-transport-security: {trusted-ca-file: a}\npeer-transport-security: {auto-tls: false}",
            "in line 1 has no effect: a later key of the same name replaces it",
        ),
    ] {
        let refusal = error(from_file(text));
        assert!(refusal.contains(expected), "{text}: {refusal}");
        assert_eq!(refusal.matches("has no effect").count(), 1, "{text}: {refusal}");
        from_file(&format!("unsafe-lenient-security: true\n{text}")).unwrap();
    }
    for text in [
        "client-cert-auth: false\ncert-file: ''\nca-file:\nauto-tls: 'false'",
        "client-transport-security: {tls-min-version: TLS1.2, allowed-cn: []}",
        "peer-trusted-ca-file: a\npeer-transport-security: {trusted-ca-file: a}",
        "shared: &tls {cert-file: c, key-file: k}\npeer-transport-security: {<<: *tls}",
    ] {
        assert_eq!(error(from_file(text)), "", "{text}");
    }
}

#[test]
fn a_protection_that_the_file_replaces_is_refused() {
    let load = |text: &str, flags: &str, env: &[(&str, &str)]| {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        let line = format!("--config-file={} {flags}", file.path().display());
        error(load_line(&line, env))
    };
    let expected = "--require-auth has no effect, because the configuration file replaces all flags and variables: \
                    set require-auth at the top level of the file";
    assert!(load("", "--require-auth", &[]).starts_with(expected));
    let variable = [("ETCD_PEER_TRUSTED_CA_FILE", "a")];
    assert!(load("", "", &variable).starts_with("ETCD_PEER_TRUSTED_CA_FILE has no effect"));
    assert_eq!(load("peer-transport-security: {trusted-ca-file: b}", "", &variable), "");
    // Bitnami's image always exports these.
    let defaults = [("ETCD_CLIENT_CERT_AUTH", "false"), ("ETCD_TRUSTED_CA_FILE", "")];
    assert_eq!(load("", "", &defaults), "");
}

#[test]
fn a_protection_in_a_wrong_variable_is_refused() {
    for (name, right) in [
        ("ETCD_CA_FILE", "ETCD_TRUSTED_CA_FILE"),
        ("ETCD_PEER_CA_FILE", "ETCD_PEER_TRUSTED_CA_FILE"),
        ("ETCD_TRUSTED_CA", "ETCD_TRUSTED_CA_FILE"),
        ("ETCD_CLIENT_CA_FILE", "ETCD_TRUSTED_CA_FILE"),
        ("ETCD_PEER_CERT_AUTH", "ETCD_PEER_CLIENT_CERT_AUTH"),
        ("ETCD_PEER_ALLOWED_CN", "ETCD_PEER_CERT_ALLOWED_CN"),
        ("ETCD_CLIENT_CERT_AUTH_ENABLED", "ETCD_CLIENT_CERT_AUTH"),
        ("ETCD_CLIENT_CERTS_AUTH", "ETCD_CLIENT_CERT_AUTH"),
        ("ETCD_CLIENT_CERTIFICATE_AUTHENTICATION", "ETCD_CLIENT_CERT_AUTH"),
        ("ETCD_TRUST_CA_FILE", "ETCD_TRUSTED_CA_FILE"),
        ("ETCD_TRUSTED_CA_CERT", "ETCD_TRUSTED_CA_FILE"),
        ("ETCD_CLIENT_AUTH", "ETCD_CLIENT_CERT_AUTH"),
        ("ETCD_TRUSTED_CA_PATH", "ETCD_TRUSTED_CA_FILE"),
    ] {
        let expected = format!("{name} has no effect: rename it to {right}");
        let refusal = error(load_line("", &[(name, "true")]));
        assert!(refusal.starts_with(&expected), "{refusal}");
    }
    // Those of clients and installers.
    let others = [
        ("ETCD_CA_FILE", ""),
        ("ETCD_CACERT", "a"),
        ("ETCD_CA_CERT_FILE", "a"),
        ("ETCD_CERT", "a"),
    ];
    assert_eq!(error(load_line("", &others)), "");
}

#[test]
fn leniency_does_not_weaken_require_tls() {
    let line = "--require-tls --unsafe-lenient-security --listen-peer-urls=http://0.0.0.0:2";
    assert!(error(load_line(line, &[])).starts_with("--require-tls: "));
}
