//! How closely the program follows etcdctl, and how it words errors.

use clap::error::{ContextKind, ContextValue};
use quorate_pki::text::printable_lines;
use quorate_types::redact;

/// The hint for an error that contains one of these texts. The first match counts.
const HINTS: [(&[&str], &str); 6] = [
    (
        &["tls: certificate required"],
        "the server requires a client certificate: give --cert and --key",
    ),
    (
        &[
            "remote error: tls: bad certificate",
            "remote error: tls: expired certificate",
            "remote error: tls: revoked certificate",
            "remote error: tls: unknown certificate",
            "remote error: tls: unsupported certificate",
        ],
        "the server needs a valid client certificate: check --cert and --key",
    ),
    (
        &["tls: failed to verify certificate"],
        "the server's certificate must match --cacert and the endpoint's host",
    ),
    (&["expects TLS"], "for TLS, use an https:// endpoint, and --cacert"),
    (
        &["does not look like a TLS handshake", "during the TLS handshake"],
        "if the server does not use TLS, use an http:// endpoint",
    ),
    (
        &["no leader endpoint given"],
        "add the leader to --endpoints; `quoratectl status` shows it",
    ),
];

/// Follows from the name under which the program runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// Refuses what etcdctl refuses, in its words, because scripts and etcd's tests match on them.
    Etcdctl,
    /// Accepts more, such as member names, and explains errors.
    Quoratectl,
}

impl Dialect {
    pub fn of(program: &str) -> Self {
        if program == "etcdctl" {
            Self::Etcdctl
        } else {
            Self::Quoratectl
        }
    }

    /// The lines for standard error, without the last line break.
    pub fn error(self, text: &str) -> String {
        let mut text = redact::secrets(text);
        if self == Self::Quoratectl {
            text = without_strconv(&text).unwrap_or(text);
            if let Some((_, hint)) = HINTS
                .iter()
                .find(|(signs, _)| signs.iter().any(|sign| text.contains(sign)))
            {
                text += &format!("\nHint: {hint}");
            }
        }
        format!("Error: {}", printable_lines(&text))
    }

    /// A further line that names similar commands or flags, if there are any.
    pub fn suggestion(self, error: &clap::Error) -> String {
        let similar = error
            .get(ContextKind::SuggestedSubcommand)
            .or(error.get(ContextKind::SuggestedArg));
        let best = match similar {
            Some(ContextValue::String(name)) => Some(name),
            Some(ContextValue::Strings(names)) => names.last(),
            _ => None,
        };
        let best = best.filter(|_| self == Self::Quoratectl);
        best.map(|name| format!("\nHint: did you mean `{name}`?"))
            .unwrap_or_default()
    }
}

/// The parser's message without its own prefix.
pub fn usage_error(error: &clap::Error) -> String {
    error
        .render()
        .to_string()
        .trim_start_matches("error: ")
        .trim_end()
        .to_owned()
}

/// Rewords Go's `strconv.ParseInt: parsing "x": invalid syntax`.
fn without_strconv(text: &str) -> Option<String> {
    let (before, rest) = text.split_once("strconv.Parse")?;
    let (kind, rest) = rest.split_once(": parsing ")?;
    let invalid = if kind == "Bool" {
        " is neither true nor false"
    } else {
        " is not a number"
    };
    let rest = rest
        .replace(": invalid syntax", invalid)
        .replace(": value out of range", " is out of range");
    Some(format!("{before}{rest}"))
}
