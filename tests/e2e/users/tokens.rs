//! How users are recognised.

use std::path::Path;
use std::time::Duration;

use quorate_kit::Node;
use quorate_kit::background::wait_for;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};

use super::*;
use crate::support::config;

/// A login at one member counts at all of them at once, because the token says all that they need.
#[test]
fn a_token_is_valid_on_every_member_until_it_ends() {
    let mut cluster = members(3).start();
    let root = set_up(&cluster[0].rpc());
    let at =
        |cluster: &Cluster, member: usize, token: &str| refusal(get(&cluster[member].rpc().with_token(token), "a"));
    let all = |cluster: &Cluster, token: &str| [0, 1, 2].map(|member| at(cluster, member, token));
    let alices = |cluster: &Cluster, password: &str| token(&cluster[1].rpc(), "alice", password).unwrap();
    let first = alices(&cluster, "a");
    assert_eq!(all(&cluster, &first), ["", "", ""]);
    // Other changes leave it alone, and so does a restart.
    add_user(&root, "bob", "b").unwrap();
    cluster[2].kill();
    cluster[2].restart();
    assert_eq!(all(&cluster, &first), ["", "", ""]);
    // Any change of its text makes it void.
    for at in 0..first.len() {
        let mut forged = first.clone().into_bytes();
        forged[at] = if forged[at] == b'A' { b'B' } else { b'A' };
        let forged = String::from_utf8(forged).unwrap();
        assert_eq!(refusal(get(&root.with_token(&forged), "a")), INVALID, "{at}");
    }
    change_password(&root, "alice", "new").unwrap();
    assert_eq!(all(&cluster, &first), [INVALID; 3]);
    let second = alices(&cluster, "new");
    delete_user(&root, "alice").unwrap();
    add_user(&root, "alice", "new").unwrap();
    assert_eq!(all(&cluster, &second), [INVALID; 3], "the new user is another one");
    let third = alices(&cluster, "new");
    disable(&root).unwrap();
    manage(
        &cluster[0].rpc(),
        "/etcdserverpb.Auth/AuthEnable",
        pb::AuthEnableRequest {},
    )
    .unwrap();
    assert_eq!(all(&cluster, &third), [INVALID; 3]);
}

#[test]
fn a_token_lives_as_long_as_it_is_used() {
    let test = start_with(|config| config.flag(QUICK).flag("--auth-token-ttl=2"));
    let rpc = test.node.rpc();
    set_up(&rpc);
    let unused = log_in(&rpc, "alice", "a").unwrap();
    // Logins within the same millisecond get the same token.
    std::thread::sleep(Duration::from_millis(2));
    let used = log_in(&rpc, "alice", "a").unwrap();
    for _ in 0..8 {
        std::thread::sleep(Duration::from_millis(500));
        assert_eq!(refusal(get(&used, "a")), "");
    }
    assert_eq!(refusal(get(&unused, "a")), INVALID);
    std::thread::sleep(Duration::from_millis(2500));
    assert_eq!(refusal(get(&used, "a")), INVALID);
}

/// The kit's client certificate has the common name `client`.
#[test]
fn a_certificate_names_its_user() {
    let (mut config, dir) = config();
    let material = quorate_kit::tls::Material::create(&dir.path().join("tls"));
    config.tls = Some(material);
    // `/health` on a port without certificates.
    config.metrics_port = Some(quorate_kit::ports::free());
    let node = Node::start(config.flag(QUICK));
    let client = node.rpc();
    let root = set_up(&client);
    // There is no such user yet.
    assert_eq!(refusal(get(&client, "a")), DENIED);
    add_user(&root, "client", "").unwrap();
    assert_eq!(refusal(get(&client, "a")), DENIED);
    grant_role(&root, "client", "some").unwrap();
    assert_eq!(refusal(get(&client, "a")), "");
    assert_eq!(refusal(put(&client, "x")), DENIED);
    // A token counts more than the certificate, even if it is void.
    assert_eq!(refusal(put(&root, "x")), "");
    assert_eq!(refusal(get(&client.with_token("x"), "a")), INVALID);
    // The certificate of a gateway says nothing about the gateway's client (CVE-2018-16886).
    let request = pb::RangeRequest {
        key: "a".into(),
        ..Default::default()
    };
    let mut request = tonic::Request::new(request.encode_to_vec().into());
    request
        .metadata_mut()
        .insert("grpcgateway-accept", "application/json".parse().unwrap());
    let response = wait_for(async move { client.unary_request(RANGE, request).await });
    assert_eq!(refusal(response), EMPTY);
}

pub(super) fn key_files(dir: &Path) -> [String; 2] {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
    let file = |name: &str, text: String| {
        let path = dir.join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    [
        file("public.pem", key.public_key_pem()),
        file("private.pem", key.serialize_pem()),
    ]
}

/// The second member can check tokens, and not make any.
#[test]
fn web_tokens_are_checked_without_the_private_key() {
    let dir = tempfile::tempdir().unwrap();
    let [public, private] = key_files(dir.path());
    let both = format!("--auth-token=jwt,pub-key={public},priv-key={private},sign-method=ES256,ttl=3s");
    let only_public = format!("--auth-token=jwt,pub-key={public},sign-method=ES256");
    let cluster = members(2).flag_of(0, &both).flag_of(1, &only_public).start();
    let root = set_up(&cluster[0].rpc());
    let first = token(&cluster[0].rpc(), "alice", "a").unwrap();
    assert_eq!(first.split('.').count(), 3);
    let at = |member: usize, token: &str| get(&cluster[member].rpc().with_token(token), "a");
    assert_eq!([0, 1].map(|member| refusal(at(member, &first))), ["", ""]);
    let refused = refusal(token(&cluster[1].rpc(), "alice", "a"));
    assert_eq!(refused, "auth: token signing attempted with verify-only key");
    // The token says which users and roles it was made for.
    add_user(&root, "bob", "").unwrap();
    let old = "etcdserver: revision of auth store is old";
    assert_eq!([0, 1].map(|member| refusal(at(member, &first))), [old, old]);
    let second = token(&cluster[0].rpc(), "alice", "a").unwrap();
    assert_eq!(refusal(at(1, &second)), "");
    std::thread::sleep(Duration::from_millis(3100));
    assert_eq!([0, 1].map(|member| refusal(at(member, &second))), [INVALID, INVALID]);
}
