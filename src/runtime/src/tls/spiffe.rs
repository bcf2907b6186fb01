//! SPIFFE IDs: URI names such as `spiffe://example.org/shop/api`, which identify users and members.
//!
//! The grammar is that of the SPIFFE ID standard. It allows no port, user, query, escape or dot segment. So an ID has
//! one spelling, IDs are compared as texts, and the trust domain is the host that name constraints check.

use super::certificate::Certificate;
use super::refusal::Refusal;

const SCHEME: &str = "spiffe://";
const ID_BYTES_MAX: usize = 2048;
const TRUST_DOMAIN_BYTES_MAX: usize = 255;

/// Why a text is no SPIFFE ID, or no trust domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("a SPIFFE ID has the form spiffe://DOMAIN/PATH, and at most {ID_BYTES_MAX} bytes")]
    Form,
    #[error("a trust domain is a name such as example.org, of lowercase letters, digits, '.', '-' and '_'")]
    TrustDomain,
    #[error("the segments of a path consist of letters, digits, '.', '-' and '_', and are not empty, '.' or '..'")]
    Path,
}

/// Also refuses empty labels, because `example.org.` would pass a name constraint that excludes `example.org`.
pub fn check_trust_domain(domain: &str) -> Result<(), Error> {
    let is_label = |label: &str| is_plain(label) && !label.bytes().any(|byte| byte.is_ascii_uppercase());
    let is_valid = domain.len() <= TRUST_DOMAIN_BYTES_MAX && domain.split('.').all(is_label);
    is_valid.then_some(()).ok_or(Error::TrustDomain)
}

/// Checks the ID of a workload, and returns its trust domain. An ID without a path is that of an authority.
pub fn trust_domain_of(id: &str) -> Result<&str, Error> {
    let rest = id.strip_prefix(SCHEME).filter(|_| id.len() <= ID_BYTES_MAX);
    let (domain, path) = rest.and_then(|rest| rest.split_once('/')).ok_or(Error::Form)?;
    check_trust_domain(domain)?;
    let is_segment = |segment: &str| is_plain(segment) && !matches!(segment, "." | "..");
    path.split('/').all(is_segment).then_some(domain).ok_or(Error::Path)
}

fn is_plain(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_');
    !text.is_empty() && text.bytes().all(is_allowed)
}

/// The ID of a certificate; `None` if it has no URI.
pub(super) fn id_of(leaf: &Certificate) -> Result<Option<&str>, Refusal> {
    let id = match &leaf.names.uris[..] {
        [] => return Ok(None),
        [id] => id,
        several => return Err(Refusal::Spiffe(format!("it has {} URI names", several.len()))),
    };
    trust_domain_of(id).map_err(|error| Refusal::Spiffe(format!("its URI is {:?}, but {error}", shown(id))))?;
    if leaf.basic.as_ref().is_some_and(|basic| basic.ca) {
        return Err(Refusal::Spiffe("it is the certificate of an authority".to_owned()));
    }
    Ok(Some(id))
}

/// The name of a client. Without a trust domain, URIs don't count.
pub(super) fn client_name<'a>(leaf: &'a Certificate, trust_domain: Option<&str>) -> Result<Option<&'a str>, Refusal> {
    let common_name = leaf.common_name.as_deref();
    let Some(trust_domain) = trust_domain else {
        return Ok(common_name);
    };
    match id_of(leaf)? {
        Some(id) if trust_domain_of(id) == Ok(trust_domain) => Ok(Some(id)),
        Some(id) => Err(Refusal::Spiffe(format!(
            "{:?} is not in the trust domain {trust_domain}",
            shown(id)
        ))),
        // Name constraints don't cover common names, so any authority could claim any ID in one.
        None if common_name.is_some_and(|name| name.starts_with(SCHEME)) => Err(Refusal::Spiffe(
            "the ID is its common name, and must be a URI name".to_owned(),
        )),
        None => Ok(common_name),
    }
}

/// As much of a URI as a log line shows.
fn shown(uri: &str) -> String {
    uri.chars().take(200).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_has_one_spelling() {
        assert_eq!(trust_domain_of("spiffe://a-1.b_c/ns/X.y/..z"), Ok("a-1.b_c"));
        let long = format!("spiffe://a/{}", "b".repeat(ID_BYTES_MAX));
        for (error, ids) in [
            (
                Error::Form,
                &["", "SPIFFE://a/b", "https://a/b", "spiffe:/a/b", "spiffe://a", &long][..],
            ),
            (
                Error::TrustDomain,
                &[
                    "spiffe:///b",
                    "spiffe://A/b",
                    "spiffe://a./b",
                    "spiffe://a:1/b",
                    "spiffe://a@c/b",
                    "spiffe://%61/b",
                ],
            ),
            (
                Error::Path,
                &[
                    "spiffe://a/",
                    "spiffe://a/b/",
                    "spiffe://a//b",
                    "spiffe://a/b/../c",
                    "spiffe://a/./b",
                ],
            ),
            (
                Error::Path,
                &[
                    "spiffe://a/%62",
                    "spiffe://a/b?c",
                    "spiffe://a/b#c",
                    "spiffe://a/*",
                    "spiffe://a/b\0",
                ],
            ),
        ] {
            for id in ids {
                assert_eq!(trust_domain_of(id), Err(error), "{id}");
            }
        }
    }
}
