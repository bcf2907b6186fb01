use quorate_kit::requires;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

use super::members;

/// `openssl req -x509` makes such a certificate: it is its own CA, and serves as server and as client certificate.
#[test]
fn three_members_share_one_certificate_that_signed_itself() {
    requires!(Etcd34);
    let dir = tempfile::tempdir().unwrap();
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let file = |name: &str, pem: String| {
        let path = dir.path().join(name);
        std::fs::write(&path, pem).unwrap();
        path.display().to_string()
    };
    let certificate = file("own.pem", params.self_signed(&key).unwrap().pem());
    let key = file("own.key", key.serialize_pem());
    // These flags override those that `with_peer_tls` sets, because the last occurrence of a flag counts.
    let mut cluster = members(3)
        .with_peer_tls()
        .flag(&format!("--peer-cert-file={certificate}"))
        .flag(&format!("--peer-key-file={key}"))
        .flag(&format!("--peer-trusted-ca-file={certificate}"))
        .start();
    cluster.wait_leader();
    cluster.etcdctl().ok(&["put", "shared", "certificate"]);
    cluster.wait_equal();
}
