use crate::text::printable;

use super::*;

const CLUSTER_NAME: ClusterName<'_> = ClusterName {
    cluster: "kv",
    namespace: "prod",
    domain: "cluster.local",
};
const URLS: &str = "https://kv-0.kv.prod.svc.cluster.local:2379";

fn now() -> DateTime {
    crate::utc::now()
}

fn step(secrets: &Secrets, now: DateTime) -> Result<Vec<SecretUpdate>, CertificateError> {
    own(CLUSTER_NAME, Settings::new("90d".parse().unwrap(), URLS), secrets, now)
}

/// Writes the changes as the controller does.
fn write(secrets: &mut Secrets, changes: Vec<SecretUpdate>) {
    for SecretUpdate { secret, entries } in changes {
        let found = secrets.entry(secret).or_insert_with(|| ExistingSecret {
            entries: Entries::new(),
            is_own: true,
            is_managed: false,
        });
        found.entries.extend(entries);
    }
}

fn names(changes: &[SecretUpdate]) -> Vec<&str> {
    changes.iter().map(|change| change.secret.as_str()).collect()
}

fn made() -> Secrets {
    let mut secrets = Secrets::new();
    let changes = step(&secrets, now()).unwrap();
    write(&mut secrets, changes);
    secrets
}

fn parsed(secrets: &Secrets, secret: &str) -> Certificate {
    let text = &secrets[secret].entries[CERTIFICATE];
    certificate::read(text).unwrap().remove(0)
}

/// `unwrap_err` would need `Debug`, which changes don't have because they hold keys.
fn fault<T>(result: Result<T, CertificateError>) -> String {
    match result {
        Ok(_) => panic!("there is no fault"),
        Err(fault) => fault.to_string(),
    }
}

#[test]
fn a_new_cluster_gets_two_cas_and_three_certificates() {
    let secrets = made();
    let all: Vec<_> = secrets.keys().map(String::as_str).collect();
    assert_eq!(all, ["kv-ca", "kv-client", "kv-peer", "kv-peer-ca", "kv-server"]);
    for (leaf, ca, other) in [
        ("kv-server", "kv-ca", "kv-peer-ca"),
        ("kv-client", "kv-ca", "kv-peer-ca"),
        ("kv-peer", "kv-peer-ca", "kv-ca"),
    ] {
        let certificate = parsed(&secrets, leaf);
        assert!(certificate.is_issued_by(&parsed(&secrets, ca)) && !certificate.is_issued_by(&parsed(&secrets, other)));
        assert_eq!(secrets[leaf].entries[CA], secrets[ca].entries[CERTIFICATE]);
        assert!(check(leaf, secrets.get(leaf), now()).is_ok());
        assert_eq!(certificate.lifetime().as_hours() / 24, 90);
    }
    assert_eq!(secrets["kv-client"].entries[ENDPOINTS], URLS);
    assert_eq!(parsed(&secrets, "kv-client").subject, "CN=root");
    let hosts: Vec<_> = parsed(&secrets, "kv-server")
        .hosts
        .iter()
        .map(Host::to_string)
        .collect();
    for host in [
        "*.kv.prod.svc.cluster.local",
        "kv-client.prod.svc",
        "localhost",
        "127.0.0.1",
    ] {
        assert!(hosts.contains(&host.to_owned()), "{host} is not in {hosts:?}");
    }
    assert!(
        step(&secrets, now()).unwrap().is_empty(),
        "a second look changes nothing"
    );
}

#[test]
fn a_crash_between_two_secrets_leaves_nothing_that_does_not_fit() {
    let whole = step(&Secrets::new(), now()).unwrap().len();
    for written in 0..whole {
        let mut secrets = Secrets::new();
        let mut changes = step(&secrets, now()).unwrap();
        changes.truncate(written);
        write(&mut secrets, changes);
        let changes = step(&secrets, now()).unwrap();
        assert_eq!(changes.len(), whole - written);
        write(&mut secrets, changes);
        assert!(step(&secrets, now()).unwrap().is_empty());
        assert!(parsed(&secrets, "kv-server").is_issued_by(&parsed(&secrets, "kv-ca")));
    }
}

#[test]
fn certificates_are_renewed_in_time_and_keep_their_keys() {
    let mut secrets = made();
    assert!(
        step(&secrets, now() + SignedDuration::from_hours(59 * 24))
            .unwrap()
            .is_empty()
    );
    let later = now() + SignedDuration::from_hours(61 * 24);
    let changes = step(&secrets, later).unwrap();
    assert_eq!(names(&changes), ["kv-server", "kv-peer", "kv-client"]);
    for change in &changes {
        assert_eq!(change.entries.keys().collect::<Vec<_>>(), [CERTIFICATE]);
    }
    write(&mut secrets, changes);
    assert!(check("kv-server", secrets.get("kv-server"), now()).is_ok());
}

#[test]
fn a_lost_ca_is_not_replaced() {
    let mut secrets = made();
    secrets.remove("kv-ca");
    assert!(fault(step(&secrets, now())).contains("the Secret kv-ca is missing"));
}

#[test]
fn secrets_of_others_stay_as_they_are() {
    let mut secrets = made();
    secrets.get_mut("kv-peer").unwrap().is_own = false;
    assert!(fault(step(&secrets, now())).contains("kv-peer exists"));
}

#[test]
fn a_corrupt_certificate_is_reissued() {
    let mut secrets = made();
    let key = secrets["kv-peer"].entries[KEY].clone();
    let server = secrets.get_mut("kv-server").unwrap();
    server.entries.insert(KEY.to_owned(), key);
    assert!(fault(check("kv-server", secrets.get("kv-server"), now())).contains("another certificate"));
    let changes = step(&secrets, now()).unwrap();
    assert_eq!(names(&changes), ["kv-server"]);
    write(&mut secrets, changes);
    assert!(check("kv-server", secrets.get("kv-server"), now()).is_ok());
}

/// The Secrets of the chart's Job: one CA for everything.
fn of_chart() -> Secrets {
    let mut secrets = made();
    let ca = secrets["kv-ca"].entries.clone();
    let authority = Authority::new(
        &certificate::read(&ca[CERTIFICATE]).unwrap(),
        read_key(&ca[KEY]).unwrap(),
    )
    .unwrap();
    let key = read_key(&secrets["kv-peer"].entries[KEY]).unwrap();
    let hosts = hosts::of(Role::Peer, CLUSTER_NAME, &[]);
    let issued = authority
        .issue(Role::Peer, "kv", &hosts, SignedDuration::from_hours(90 * 24), &key)
        .unwrap();
    let peer = &mut secrets.get_mut("kv-peer").unwrap().entries;
    peer.insert(CERTIFICATE.to_owned(), issued.pem);
    peer.insert(CA.to_owned(), ca[CERTIFICATE].clone());
    secrets.remove("kv-peer-ca");
    secrets
}

#[test]
fn certificates_of_the_chart_are_renewed_as_they_were() {
    let mut secrets = of_chart();
    assert!(renewed(CLUSTER_NAME, &secrets, now()).unwrap().is_empty());
    let before = parsed(&secrets, "kv-peer");
    let changes = renewed(CLUSTER_NAME, &secrets, now() + SignedDuration::from_hours(61 * 24)).unwrap();
    assert_eq!(names(&changes), ["kv-server", "kv-peer", "kv-client"]);
    write(&mut secrets, changes);
    let after = parsed(&secrets, "kv-peer");
    assert!(after.replaces(&before) && after.hosts == before.hosts && after.serial != before.serial);
}

#[test]
fn certificates_of_cert_manager_are_left_to_it() {
    let mut secrets = of_chart();
    secrets.get_mut("kv-ca").unwrap().is_managed = true;
    assert!(
        renewed(CLUSTER_NAME, &secrets, now() + SignedDuration::from_hours(89 * 24))
            .unwrap()
            .is_empty()
    );
}

#[test]
fn faults_say_what_to_do_and_contain_no_key() {
    let secrets = made();
    let with = |entry: &str, text: Option<&str>| {
        let mut entries = secrets["kv-server"].entries.clone();
        match text {
            Some(text) => entries.insert(entry.to_owned(), text.to_owned()),
            None => entries.remove(entry),
        };
        let found = ExistingSecret {
            entries,
            is_own: false,
            is_managed: false,
        };
        fault(check("mine", Some(&found), now()))
    };
    assert!(fault(check("mine", None, now())).contains("create it"));
    for (entry, text, why) in [
        (CA, None, "has no entry ca.crt"),
        (
            KEY,
            Some("secret words"),
            "the entry tls.key of the Secret mine can't be used",
        ),
        (
            CERTIFICATE,
            Some(""),
            "the entry tls.crt of the Secret mine can't be used",
        ),
        (
            CERTIFICATE,
            Some(&*secrets["kv-peer"].entries[CERTIFICATE]),
            "another certificate",
        ),
    ] {
        let fault = with(entry, text);
        assert!(fault.contains(why) && !fault.contains("secret words"), "{fault}");
        assert_eq!(printable(&fault), fault);
    }
    let late = now() + SignedDuration::from_hours(91 * 24);
    assert!(fault(check("mine", secrets.get("kv-server"), late)).contains("expired on"));
}

#[test]
fn a_renewal_keeps_what_the_user_has_put_into_the_secrets() {
    let mut secrets = of_chart();
    let mut other = made();
    let server = secrets.get_mut("kv-server").unwrap();
    server
        .entries
        .get_mut(CA)
        .unwrap()
        .push_str(&other["kv-ca"].entries[CERTIFICATE]);
    secrets.insert("kv-peer".to_owned(), other.remove("kv-peer").unwrap());
    secrets.get_mut("kv-client").unwrap().is_own = false;
    let changes = renewed(CLUSTER_NAME, &secrets, now() + SignedDuration::from_hours(61 * 24)).unwrap();
    assert_eq!(names(&changes), ["kv-server"]);
    assert_eq!(changes[0].entries.keys().collect::<Vec<_>>(), [CERTIFICATE]);
}

/// A process may be one step ahead of another, so neighbouring states must accept each other.
#[test]
fn each_step_of_a_rotation_trusts_the_steps_before_and_after_it() {
    type Follow = fn(&Secrets) -> Vec<SecretUpdate>;
    let forms: [(Secrets, Follow); 2] = [
        (made(), |secrets| step(secrets, now()).unwrap()),
        (of_chart(), |secrets| renewed(CLUSTER_NAME, secrets, now()).unwrap()),
    ];
    for (mut secrets, follow) in forms {
        let view = |secrets: &Secrets| {
            let trusted = certificate::read(&secrets["kv-client"].entries[CA]).unwrap();
            (parsed(secrets, "kv-server"), trusted)
        };
        for request in ["first", "second"] {
            let old = parsed(&secrets, "kv-ca");
            let key = secrets["kv-server"].entries[KEY].clone();
            let mut views = vec![view(&secrets)];
            while rotation::is_pending(&secrets["kv-ca"].entries, Some(request)) {
                let entries = rotation::step("kv-ca", &secrets["kv-ca"].entries, request).unwrap();
                secrets.get_mut("kv-ca").unwrap().entries.extend(entries);
                let changes = follow(&secrets);
                write(&mut secrets, changes);
                assert!(follow(&secrets).is_empty());
                views.push(view(&secrets));
                assert!(views.len() <= 4);
            }
            for pair in views.windows(2) {
                for (server, client) in [(&pair[0], &pair[1]), (&pair[1], &pair[0])] {
                    assert!(client.1.iter().any(|ca| server.0.is_issued_by(ca)));
                }
            }
            let (server, trusted) = views.pop().unwrap();
            assert!(trusted.len() == 1 && trusted[0].der != old.der && server.is_issued_by(&trusted[0]));
            assert_eq!(secrets["kv-server"].entries[KEY], key);
        }
    }
}

#[test]
fn the_expiry_of_a_secret_is_that_of_a_ca_which_ends_first() {
    let ca_key = new_key().unwrap();
    let mut ca = rcgen::CertificateParams::default();
    ca.distinguished_name.push(rcgen::DnType::CommonName, "the CA");
    ca.not_after = rcgen::date_time_ymd(2100, 1, 8);
    let key = new_key().unwrap();
    let leaf = rcgen::CertificateParams::default().signed_by(&key, &rcgen::Issuer::from_params(&ca, &ca_key));
    let entries = [
        (CA, ca.self_signed(&ca_key).unwrap().pem()),
        (CERTIFICATE, leaf.unwrap().pem()),
        (KEY, key.serialize_pem()),
    ];
    let found = ExistingSecret {
        entries: entries.map(|(entry, text)| (entry.to_owned(), text)).into(),
        is_own: false,
        is_managed: false,
    };
    let expiry = check("mine", Some(&found), now()).unwrap();
    let days = [expiry.renewal_due, expiry.not_after].map(|time| time.date().to_string());
    assert_eq!(days, ["2100-01-01", "2100-01-08"]);
}
