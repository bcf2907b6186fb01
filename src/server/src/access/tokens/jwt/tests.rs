use std::time::Duration;

use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{self as algorithms, EcdsaKeyPair, Ed25519KeyPair, KeyPair, RsaKeyPair};
use tempfile::TempDir;

use super::*;
use quorate_config::SignMethod;

const LOGIN: Login<'_> = Login {
    user: "alice",
    password_hash: bytes::Bytes::new(),
    password_revision: 3,
    auth_revision: 12,
};

/// A private key, and the public one as DER.
struct Pair {
    private: Vec<u8>,
    public: Vec<u8>,
}

fn pair(method: SignMethod) -> Pair {
    let random = SystemRandom::new();
    let ec = |algorithm| {
        let private = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(algorithm, private.as_ref()).unwrap();
        let der: PublicKeyX509Der<'_> = pair.public_key().as_der().unwrap();
        Pair {
            private: private.as_ref().to_vec(),
            public: der.as_ref().to_vec(),
        }
    };
    match method {
        SignMethod::Es256 => ec(&algorithms::ECDSA_P256_SHA256_FIXED_SIGNING),
        SignMethod::Es384 => ec(&algorithms::ECDSA_P384_SHA384_FIXED_SIGNING),
        SignMethod::Es512 => ec(&algorithms::ECDSA_P521_SHA512_FIXED_SIGNING),
        SignMethod::EdDsa => {
            let private = Ed25519KeyPair::generate_pkcs8(&random).unwrap();
            let pair = Ed25519KeyPair::from_pkcs8(private.as_ref()).unwrap();
            let der: PublicKeyX509Der<'_> = pair.public_key().as_der().unwrap();
            Pair {
                private: private.as_ref().to_vec(),
                public: der.as_ref().to_vec(),
            }
        }
        _ => {
            let pair = RsaKeyPair::generate(KeySize::Rsa2048).unwrap();
            let private: Pkcs8V1Der<'_> = pair.as_der().unwrap();
            let public: PublicKeyX509Der<'_> = pair.public_key().as_der().unwrap();
            Pair {
                private: private.as_ref().to_vec(),
                public: public.as_ref().to_vec(),
            }
        }
    }
}

use aws_lc_rs::encoding::PublicKeyX509Der;

fn pem(tag: &str, der: &[u8]) -> String {
    // Blank lines and indentation make no difference.
    pem::encode(&pem::Pem::new(tag, der)).replace('\n', "\n\n  ")
}

struct KeyDirectory {
    dir: TempDir,
}

impl KeyDirectory {
    fn new() -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
        }
    }

    fn file(&self, name: &str, content: &str) -> Option<std::path::PathBuf> {
        let path = self.dir.path().join(name);
        std::fs::write(&path, content).unwrap();
        Some(path)
    }
}

fn settings(method: SignMethod) -> Jwt {
    Jwt {
        method,
        public: None,
        private: None,
        ttl: Duration::from_secs(60),
    }
}

fn accepts(tokens: &WebTokens, token: &str) -> bool {
    let (payload, signature) = token.rsplit_once('.').unwrap();
    tokens.verify(payload, signature).is_some()
}

/// A token with these parts, signed with a key of `tokens`.
fn signed(tokens: &WebTokens, header: &Value, claims: &Value) -> String {
    let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let payload = format!("{}.{}", part(header), part(claims));
    let signature = tokens.keys.load().sign(payload.as_bytes()).unwrap();
    format!("{payload}.{}", URL_SAFE_NO_PAD.encode(signature))
}

fn with_secret(directory: &KeyDirectory, secret: &str) -> WebTokens {
    let private = directory.file("secret", secret);
    WebTokens::open(&Jwt {
        private,
        ..settings(SignMethod::Hs256)
    })
    .unwrap()
}

#[test]
fn every_method_signs_and_verifies() {
    let directory = KeyDirectory::new();
    let rsa = pair(SignMethod::Rs256);
    for method in [
        SignMethod::Rs256,
        SignMethod::Rs384,
        SignMethod::Rs512,
        SignMethod::Ps256,
        SignMethod::Ps384,
        SignMethod::Ps512,
        SignMethod::Es256,
        SignMethod::Es384,
        SignMethod::Es512,
        SignMethod::EdDsa,
    ] {
        let is_rsa = method.name().starts_with(['R', 'P']);
        let own = if is_rsa { None } else { Some(pair(method)) };
        let Pair { private, public } = own.as_ref().unwrap_or(&rsa);
        let private = directory.file("private", &pem("PRIVATE KEY", private));
        let public = directory.file("public", &pem("PUBLIC KEY", public));
        let signs = WebTokens::open(&Jwt {
            private,
            ..settings(method)
        })
        .unwrap();
        let verifies = WebTokens::open(&Jwt {
            public,
            ..settings(method)
        })
        .unwrap();
        let token = signs.issue(&LOGIN).unwrap();
        assert!(accepts(&signs, &token) && accepts(&verifies, &token), "{method:?}");
        assert_eq!(verifies.issue(&LOGIN), Err(Error::VerifyOnlyKey));
        let mut forged = token.into_bytes();
        let at = forged.len() / 2;
        forged[at] = if forged[at] == b'A' { b'B' } else { b'A' };
        assert!(!accepts(&verifies, &String::from_utf8(forged).unwrap()), "{method:?}");
    }
}

#[test]
fn a_token_cannot_choose_its_method() {
    let directory = KeyDirectory::new();
    let tokens = with_secret(&directory, "a secret");
    let claims = json!({ "username": "root", "revision": 1, "exp": unix_secs() + 60 });
    assert!(accepts(&tokens, &signed(&tokens, &json!({ "alg": "HS256" }), &claims)));
    for header in [
        json!({ "alg": "none" }),
        json!({ "alg": "HS384" }),
        json!({ "alg": "hs256" }),
        json!({ "alg": "HS256", "crit": ["b64"], "b64": false }),
        json!({}),
    ] {
        assert!(!accepts(&tokens, &signed(&tokens, &header, &claims)), "{header}");
    }
    let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let unsigned = format!("{}.{}.", part(&json!({ "alg": "none" })), part(&claims));
    assert!(!accepts(&tokens, &unsigned));

    // A public key as the secret of another method.
    let public = pem("PUBLIC KEY", &pair(SignMethod::Rs256).public);
    let forger = with_secret(&directory, &public);
    let victim = WebTokens::open(&Jwt {
        public: directory.file("public", &public),
        ..settings(SignMethod::Rs256)
    })
    .unwrap();
    for alg in ["HS256", "RS256"] {
        assert!(
            !accepts(&victim, &signed(&forger, &json!({ "alg": alg }), &claims)),
            "{alg}"
        );
    }
}

/// etcd crashed on a token without user or revision (etcd#15676).
#[test]
fn jwt_with_missing_claims_is_invalid_token() {
    let tokens = with_secret(&KeyDirectory::new(), "a secret");
    let now = unix_secs();
    let accepts = |claims: Value| accepts(&tokens, &signed(&tokens, &json!({ "alg": "HS256" }), &claims));
    assert!(accepts(json!({ "username": "a", "revision": 1 })));
    assert!(accepts(
        json!({ "username": "a", "revision": 1.0, "exp": now + 60, "nbf": now, "aud": ["x"] })
    ));
    for claims in [
        json!({}),
        json!([]),
        json!(["a", 1, now + 60, 0]),
        json!({ "username": "a", "revision": 1, "exp": null }),
        json!({ "username": "a", "revision": 1, "nbf": null }),
        json!({ "username": "a" }),
        json!({ "revision": 1 }),
        json!({ "username": 1, "revision": 1 }),
        json!({ "username": "a", "revision": "1" }),
        // There is no leeway.
        json!({ "username": "a", "revision": 1, "exp": now }),
        json!({ "username": "a", "revision": 1, "nbf": now + 60 }),
    ] {
        assert!(!accepts(claims.clone()), "{claims}");
    }
}

/// A key set as an identity provider publishes it, first with one key and then with two.
#[test]
fn keys_are_chosen_by_id_and_read_again() {
    let directory = KeyDirectory::new();
    let method = SignMethod::Es256;
    let old = pair(method);
    let new = pair(method);
    let web_key = |id: &str, pair: &Pair| {
        let point = &pair.public[pair.public.len() - 64..];
        let x = URL_SAFE_NO_PAD.encode(&point[..32]);
        let y = URL_SAFE_NO_PAD.encode(&point[32..]);
        json!({ "kty": "EC", "crv": "P-256", "use": "sig", "kid": id, "x": x, "y": y })
    };
    let foreign = json!({ "kty": "RSA", "kid": "r", "n": "AQAB", "e": "AQAB" });
    let set = |keys: Vec<Value>| json!({ "keys": keys }).to_string();
    let public = directory.file("keys.json", &set(vec![foreign.clone(), web_key("old", &old)]));
    let member = WebTokens::open(&Jwt {
        public: public.clone(),
        ..settings(method)
    })
    .unwrap();
    let issuer = |pair: &Pair| {
        WebTokens::open(&Jwt {
            private: directory.file("private", &pem("PRIVATE KEY", &pair.private)),
            ..settings(method)
        })
        .unwrap()
    };
    let claims = json!({ "username": "a", "revision": 1 });
    let token = |pair: &Pair, id: &str| signed(&issuer(pair), &json!({ "alg": "ES256", "kid": id }), &claims);
    assert!(accepts(&member, &token(&old, "old")));
    assert!(!accepts(&member, &token(&old, "new")), "another key's id");
    assert!(!accepts(&member, &token(&new, "new")));
    assert!(!member.refresh(), "nothing has changed");

    directory.file("keys.json", &set(vec![web_key("old", &old), web_key("new", &new)]));
    assert!(member.refresh());
    assert!(accepts(&member, &token(&new, "new")) && accepts(&member, &token(&old, "old")));
    directory.file("keys.json", "{ half a fi");
    assert!(!member.refresh());
    assert!(accepts(&member, &token(&new, "new")), "the last good keys stay");

    // A member that signs with a key of the set names it.
    directory.file("keys.json", &set(vec![web_key("old", &old), web_key("new", &new)]));
    let signs = WebTokens::open(&Jwt {
        public,
        private: directory.file("private", &pem("PRIVATE KEY", &new.private)),
        ..settings(method)
    })
    .unwrap();
    let issued = signs.issue(&LOGIN).unwrap();
    let header = URL_SAFE_NO_PAD.decode(issued.split('.').next().unwrap()).unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&header).unwrap()["kid"], "new");
    assert!(accepts(&member, &issued));
}

#[test]
fn unusable_keys_are_named() {
    let directory = KeyDirectory::new();
    let error = |jwt: Jwt| match WebTokens::open(&jwt) {
        Ok(_) => panic!("{jwt:?} was accepted"),
        Err(error) => format!("{error:#}"),
    };
    let rsa = settings(SignMethod::Rs256);
    assert_eq!(error(rsa.clone()), "auth: missing key data");
    assert_eq!(error(settings(SignMethod::Hs512)), "auth: missing key data");
    let missing = Jwt {
        public: Some("/nowhere".into()),
        ..rsa.clone()
    };
    assert!(error(missing).starts_with("auth: invalid auth options: read /nowhere: "));
    let one = pair(SignMethod::Es256);
    let other = pair(SignMethod::Es256);
    let public = directory.file("public", &pem("PUBLIC KEY", &one.public));
    let private = directory.file("private", &pem("PRIVATE KEY", &other.private));
    let both = Jwt {
        public,
        private,
        ..settings(SignMethod::Es256)
    };
    assert_eq!(error(both.clone()), "auth: public and private keys don't match");
    let mixed = Jwt {
        method: SignMethod::Rs256,
        ..both
    };
    assert_eq!(error(mixed), "no public key for RS256 in the file of pub-key");
}
