//! Properties of the parser of JSON Web Tokens. An input is a header, a line break, and the claims.
//!
//! The check signs the input itself, because otherwise no mutation would get past the signature. It also tries the
//! input as a whole token, as a user name and as a key file.

use std::sync::LazyLock;
use std::time::Duration;

use arc_swap::ArcSwap;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use super::{Jwt, Keys, Login, Session, WebTokens, unix_secs};
use quorate_config::SignMethod;

static TOKENS: LazyLock<WebTokens> = LazyLock::new(|| WebTokens {
    settings: Jwt {
        method: SignMethod::Hs256,
        public: None,
        private: None,
        ttl: Duration::from_secs(3600),
    },
    keys: ArcSwap::from_pointee(keys(b"secret")),
    files: Default::default(),
});

/// Valid headers with valid claims.
pub fn samples() -> Vec<Vec<u8>> {
    let headers = [
        json!({ "alg": "HS256" }),
        json!({ "alg": "HS256", "typ": "JWT", "kid": "1" }),
    ];
    let claims = [
        json!({ "username": "root", "revision": 1 }),
        json!({ "username": "é\"\u{1}", "revision": 2.0, "exp": 9_000_000_000_u64, "nbf": 1_000_000_000 }),
        json!({ "username": "a", "revision": 3, "exp": 1e30, "aud": ["x", { "username": "root" }] }),
        // These names are one bit away from `exp` and `nbf`.
        json!({ "username": "a", "revision": 4, "exq": null, "nbg": null, "dxp": "1" }),
    ];
    let with_claims = |header| {
        claims
            .iter()
            .map(move |claims| format!("{header}\n{claims}").into_bytes())
    };
    headers.iter().flat_map(with_claims).collect()
}

/// Panics if a property is violated.
pub fn check(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    assert!(verify(&text).is_none(), "an unsigned token was accepted");
    assert!(
        verify(&sign(input, b"other")).is_none(),
        "a foreign signature was accepted"
    );
    let before = unix_secs();
    if let Some(session) = verify(&sign(input, b"secret")) {
        check_accepted(input, &session, before);
    }
    check_round_trip(&text);
    for method in [SignMethod::Rs256, SignMethod::Es256, SignMethod::EdDsa] {
        if let Ok(keys) = Keys::read(method, Some(input), None) {
            assert!(keys.signs_as().is_none() && !keys.verify(None, input, b""));
        }
    }
}

fn check_accepted(input: &[u8], session: &Session, before: u64) {
    // Unknown members may hold what `Value` can't, such as numbers beyond its range.
    let [Ok(header), Ok(claims)] = split(input).map(serde_json::from_slice::<Value>) else {
        return;
    };
    assert!(header["alg"] == "HS256" && header["crit"].is_null(), "{header}");
    assert_eq!(claims["username"].as_str().map(str::as_bytes), Some(session.user()));
    assert!(claims["revision"].is_number(), "{claims}");
    let time = |name: &str| claims.get(name).map(|time| time.as_f64().expect("a time is a number"));
    assert!(time("exp").is_none_or(|end| end > before as f64), "{claims}");
    assert!(
        time("nbf").is_none_or(|start| start.floor() <= unix_secs() as f64),
        "{claims}"
    );
}

fn check_round_trip(user: &str) {
    let login = Login {
        user,
        password_hash: Default::default(),
        password_revision: 1,
        auth_revision: 1,
    };
    let token = TOKENS.issue(&login).expect("a secret signs");
    assert_eq!(
        verify(&token).expect("an issued token is valid").user(),
        user.as_bytes()
    );
}

fn split(input: &[u8]) -> [&[u8]; 2] {
    let mut parts = input.splitn(2, |byte| *byte == b'\n');
    [(); 2].map(|()| parts.next().unwrap_or_default())
}

fn keys(secret: &[u8]) -> Keys {
    Keys::read(SignMethod::Hs256, None, Some(secret)).expect("the secret is not empty")
}

fn sign(input: &[u8], secret: &[u8]) -> String {
    let payload = split(input).map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
    let signature = keys(secret).sign(payload.as_bytes()).expect("a secret signs");
    format!("{payload}.{}", URL_SAFE_NO_PAD.encode(signature))
}

fn verify(token: &str) -> Option<Session> {
    let (payload, signature) = token.rsplit_once('.')?;
    TOKENS.verify(payload, signature)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_accepted() {
        for sample in samples() {
            assert!(verify(&sign(&sample, b"secret")).is_some());
            check(&sample);
        }
    }
}
