use std::collections::BTreeMap;
use std::io;

use super::*;
use crate::bootstrap::mock_peers::config;

const NAME: &str = "_etcd-server._tcp.example.com";
const TLS_NAME: &str = "_etcd-server-ssl._tcp.example.com";

fn target(host: &str) -> Target {
    let (host, port) = host.split_once(':').unwrap_or((host, "2380"));
    Target {
        priority: 0,
        weight: 0,
        host: host.to_owned(),
        port: port.parse().unwrap(),
    }
}

/// `m0.example.com` has the address 10.0.0.10, and so on.
fn resolve(host: &str) -> io::Result<Vec<IpAddr>> {
    let number: u8 = host
        .trim_end_matches('.')
        .strip_prefix('m')
        .and_then(|rest| rest.strip_suffix(".example.com")?.parse().ok())
        .ok_or_else(|| io::Error::other("no such host"))?;
    Ok(vec![IpAddr::from([10, 0, 0, 10 + number])])
}

fn discover(records: &[(&str, &[&str])], args: &[&str]) -> Result<String, Error> {
    let records: BTreeMap<_, Vec<_>> = records
        .iter()
        .map(|(name, hosts)| (*name, hosts.iter().map(|host| target(host)).collect()))
        .collect();
    let lookup = |name: &str| {
        let found = records.get(name).cloned();
        found.ok_or_else(|| LookupError::NotFound(name.to_owned()))
    };
    let args: Vec<_> = ["--name=m1", "--discovery-srv=example.com"]
        .iter()
        .chain(args)
        .copied()
        .collect();
    let config = config(&args);
    let quorate_config::Discovery::Srv(srv) = &config.discovery else {
        panic!("{:?}", config.discovery)
    };
    initial_cluster(&config, srv, &lookup, &resolve, Duration::ZERO)
}

const OWN: &str = "--initial-advertise-peer-urls=http://m1.example.com:2380";

#[test]
fn records_become_the_list_of_founders() {
    let hosts = ["m2.example.com", "m0.example.com", "m1.example.com"];
    let list = "0=http://m0.example.com:2380,m1=http://m1.example.com:2380,1=http://m2.example.com:2380";
    assert_eq!(discover(&[(NAME, &hosts)], &[OWN]).unwrap(), list);
    // A member is recognised by its address, too.
    let by_address = "--initial-advertise-peer-urls=http://10.0.0.11:2380";
    assert_eq!(discover(&[(NAME, &hosts)], &[by_address]).unwrap(), list);
    let secure = ["--initial-advertise-peer-urls=https://m1.example.com:2380"];
    assert_eq!(
        discover(&[(TLS_NAME, &hosts)], &secure).unwrap(),
        list.replace("http:", "https:")
    );
    let suffixed = "_etcd-server-kv._tcp.example.com";
    assert_eq!(
        discover(&[(suffixed, &hosts)], &[OWN, "--discovery-srv-name=kv"]).unwrap(),
        list
    );
}

#[test]
fn the_error_says_which_record_is_wrong() {
    for (records, reasons) in [
        (
            &[][..],
            &[
                "error querying DNS SRV records for _etcd-server-ssl lookup _etcd-server-ssl._tcp.example.com: no such host",
                "error querying DNS SRV records for _etcd-server lookup _etcd-server._tcp.example.com: no such host",
            ][..],
        ),
        (
            &[(NAME, &["m0.example.com"][..])],
            &[
                "cannot find local etcd member \"m1\" in SRV records",
                "no record leads to --initial-advertise-peer-urls=http://m1.example.com:2380; DNS has \
                 0=http://m0.example.com:2380",
            ],
        ),
        (
            &[(TLS_NAME, &["m0.example.com", "m1.example.com"][..])],
            &[
                "bootstrap at https://m1.example.com:2380 from DNS for etcd-server-ssl has scheme mismatch with expected \
                 peer http://m1.example.com:2380",
            ],
        ),
        (
            &[(NAME, &["m0.example.com", "gone"][..])],
            &["_etcd-server._tcp.example.com names http://gone:2380: lookup gone: no such host"],
        ),
    ] {
        let text = discover(records, &[OWN]).unwrap_err().to_string();
        for reason in reasons {
            assert!(text.contains(reason), "{reason}\nis not in\n{text}");
        }
    }
    let text = discover(&[], &["--initial-advertise-peer-urls=http://elsewhere:2380"]).unwrap_err();
    assert_eq!(text.to_string(), "lookup elsewhere: no such host");
}

#[test]
fn queries_are_repeated_until_dns_lists_this_member() {
    let requests = std::cell::Cell::new(0);
    let lookup = |name: &str| {
        requests.set(requests.get() + 1);
        if name == NAME && requests.get() > 2 {
            Ok(vec![target("m1.example.com")])
        } else {
            Err(LookupError::NotFound(name.to_owned()))
        }
    };
    let config = config(&["--name=m1", "--discovery-srv=example.com", OWN]);
    let srv = Srv {
        domain: "example.com".to_owned(),
        service_name: String::new(),
    };
    let found = initial_cluster(&config, &srv, &lookup, &resolve, Duration::from_secs(60));
    assert_eq!(found.unwrap(), "m1=http://m1.example.com:2380");
    assert_eq!(requests.get(), 4);
}

#[test]
fn records_of_both_schemes_name_each_member_once() {
    let long = |text: &str| text.replace('#', ".example.com:");
    for (https, http, own, expected) in [
        ("m0#1 m1#1", "m0#1 m1#1", "http://m1#1", "0=http://m0#1,m1=http://m1#1"),
        (
            "m0#1 m1#1",
            "m0#2 m1#2",
            "https://m1#1",
            "0=https://m0#1,m1=https://m1#1",
        ),
        (
            "m0#1",
            "m1#1 m2#1",
            "http://m1#1",
            "0=https://m0#1,m1=http://m1#1,1=http://m2#1",
        ),
        ("m1#1", "m1#2", "http://m1#2", "0=https://m1#1,m1=http://m1#2"),
        (
            "m0#1",
            "m0#2 m1#2",
            "http://m1#2",
            "0=https://m0#1,0=http://m0#2,m1=http://m1#2",
        ),
        (
            "m1#1 m1#3",
            "m1#2 m1#4",
            "https://m1#1,http://m1#2",
            "m1=https://m1#1,0=https://m1#3,m1=http://m1#2,0=http://m1#4",
        ),
    ] {
        let https = long(https);
        let http = long(http);
        let [https, http] = [&https, &http].map(|targets| targets.split(' ').collect::<Vec<_>>());
        let own = format!("--initial-advertise-peer-urls={}", long(own));
        assert_eq!(
            discover(&[(TLS_NAME, &https), (NAME, &http)], &[&own]).unwrap(),
            long(expected)
        );
    }
}

#[test]
fn no_other_member_gets_the_name_of_this_one() {
    let found = discover(&[(NAME, &["m0.example.com", "m1.example.com"])], &[OWN, "--name=0"]);
    assert_eq!(
        found.unwrap(),
        "1=http://m0.example.com:2380,0=http://m1.example.com:2380"
    );
}

#[test]
fn a_stale_record_does_not_delay_a_member_that_joins() {
    let found = discover(
        &[(NAME, &["gone", "m1.example.com"])],
        &[OWN, "--initial-cluster-state=existing"],
    );
    assert_eq!(found.unwrap(), "m1=http://m1.example.com:2380");
}

#[test]
fn a_failed_lookup_of_an_advertised_scheme_founds_nothing() {
    let lookup = |name: &str| match name {
        NAME => Ok(vec![target("m1.example.com")]),
        _ => Err(LookupError::Failed(name.to_owned(), "timed out".to_owned())),
    };
    let srv = Srv {
        domain: "example.com".to_owned(),
        service_name: String::new(),
    };
    let query_as = |own: &str| query(&config(&["--discovery-srv=example.com", own]), &srv, &lookup, &resolve);
    let both = query_as(&format!("{OWN},https://m1.example.com:2381"));
    assert!(matches!(both, Err(Error::NoRecords(reason)) if reason.ends_with("timed out")));
    let plain = query_as(OWN).unwrap();
    assert!(plain.is_listed && plain.warnings[0].ends_with("timed out"));
}
