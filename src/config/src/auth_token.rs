//! `--auth-token`: the type of the tokens, and the options of JSON Web Tokens.

use std::path::PathBuf;
use std::time::Duration;

use quorate_runtime::logging::{Level, Record};
use quorate_types::go::parse_duration;

/// How long a JSON Web Token is valid by default; etcd's value.
const JWT_TTL: Duration = Duration::from_secs(300);

/// How users prove who they are after a login.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuthToken {
    /// Only certificates name a user.
    None,
    /// `simple`: signed with a key that only the members have. Valid for this long after the last use.
    Simple {
        ttl: Duration,
    },
    Jwt(Jwt),
}

/// JSON Web Tokens, whose users can be known elsewhere.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Jwt {
    pub method: SignMethod,
    /// Public keys: PEM, or a JSON Web Key Set.
    pub public: Option<PathBuf>,
    /// The private key, with which this member signs. With a method `HS…` it is the secret itself.
    pub private: Option<PathBuf>,
    pub ttl: Duration,
}

macro_rules! methods {
    ($($name:ident = $text:literal;)*) => {
        /// The signature of JSON Web Tokens.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum SignMethod { $($name,)* }

        impl SignMethod {
            /// The name in the header of a token.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }

            pub fn parse(name: &str) -> Option<Self> {
                match name {
                    $($text => Some(Self::$name),)*
                    _ => None,
                }
            }
        }
    };
}

methods! {
    Rs256 = "RS256";
    Rs384 = "RS384";
    Rs512 = "RS512";
    Ps256 = "PS256";
    Ps384 = "PS384";
    Ps512 = "PS512";
    Es256 = "ES256";
    Es384 = "ES384";
    Es512 = "ES512";
    Hs256 = "HS256";
    Hs384 = "HS384";
    Hs512 = "HS512";
    EdDsa = "EdDSA";
}

impl AuthToken {
    /// `ttl_secs`: `--auth-token-ttl`, where 0 means the default. The error says what is wrong.
    pub(super) fn parse(text: &str, ttl_secs: u64, notices: &mut Vec<Record>) -> Result<Self, String> {
        let mut parts = text.split(',');
        let kind = parts.next().unwrap_or_default();
        let mut options: Vec<(&str, &str)> = Vec::new();
        for option in parts {
            let mut sides = option.split('=');
            let (Some(name), Some(value), None) = (sides.next(), sides.next(), sides.next()) else {
                // A secret in base64 may end with `=`.
                let option = if option.starts_with("priv-key") {
                    "priv-key"
                } else {
                    option
                };
                return Err(format!("{option:?} is not of the form name=value"));
            };
            if options.iter().any(|(known, _)| *known == name) {
                return Err(format!("{name} is given twice"));
            }
            options.push((name, value));
        }
        match kind {
            "" => Ok(Self::None),
            "simple" => Ok(Self::Simple {
                ttl: Duration::from_secs(if ttl_secs == 0 { 300 } else { ttl_secs }),
            }),
            "jwt" => Jwt::parse(&options, notices).map(Self::Jwt),
            other => Err(format!("{other:?} is no type of tokens: use simple or jwt")),
        }
    }
}

impl Jwt {
    fn parse(options: &[(&str, &str)], notices: &mut Vec<Record>) -> Result<Self, String> {
        let given = |name: &str| {
            let found = options.iter().find(|(known, _)| *known == name);
            found.map(|(_, value)| *value).filter(|value| !value.is_empty())
        };
        let ttl = match given("ttl").map(parse_duration) {
            None => JWT_TTL,
            Some(nanos) => match nanos.map(u64::try_from) {
                Ok(Ok(nanos)) => Duration::from_nanos(nanos),
                Ok(Err(_)) => return Err("ttl is negative".to_owned()),
                Err(error) => return Err(format!("ttl: {error}")),
            },
        };
        let method = given("sign-method").ok_or("sign-method is missing")?;
        let method = SignMethod::parse(method).ok_or_else(|| {
            format!(
                "sign-method {method:?} is none of RS256, PS256, ES256, HS256, their variants with 384 and 512, and EdDSA"
            )
        })?;
        let unknown = |(name, _): &&(&str, &str)| !["sign-method", "pub-key", "priv-key", "ttl"].contains(name);
        let unknown: Vec<_> = options.iter().filter(unknown).map(|(name, _)| *name).collect();
        if !unknown.is_empty() {
            notices.push(Record::new(Level::Warn, "unknown JWT options").field("keys", unknown.join(",")));
        }
        Ok(Self {
            method,
            public: given("pub-key").map(PathBuf::from),
            private: given("priv-key").map(PathBuf::from),
            ttl,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<AuthToken, String> {
        AuthToken::parse(text, 0, &mut Vec::new())
    }

    #[test]
    fn options_are_read_as_etcd_reads_them() {
        let simple = AuthToken::Simple {
            ttl: Duration::from_secs(300),
        };
        assert_eq!(parse("simple"), Ok(simple));
        assert_eq!(parse(""), Ok(AuthToken::None));
        let expected = Jwt {
            method: SignMethod::Ps384,
            public: Some("a.pem".into()),
            private: None,
            ttl: Duration::from_secs(600),
        };
        assert_eq!(
            parse("jwt,pub-key=a.pem,priv-key=,sign-method=PS384,ttl=10m"),
            Ok(AuthToken::Jwt(expected))
        );
        for (text, why) in [
            ("jwt", "sign-method is missing"),
            ("jwt,sign-method=none", "sign-method \"none\" is none of"),
            ("jwt,sign-method=RS256,sign-method=RS256", "sign-method is given twice"),
            ("jwt,sign-method", "\"sign-method\" is not of the form"),
            ("jwt,sign-method=RS256,ttl=-1s", "ttl is negative"),
            ("jwt,sign-method=RS256,ttl=soon", "ttl: "),
            ("other", "\"other\" is no type of tokens"),
        ] {
            let message = parse(text).unwrap_err();
            assert!(message.starts_with(why), "{text}: {message}");
        }
    }
}
