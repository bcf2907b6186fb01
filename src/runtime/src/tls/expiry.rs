//! When a set of TLS files stops working, and when its renewal is due.
//!
//! These certificates count:
//!
//! * our own, and its issuers in the certificate file and in the CA file;
//! * each authority of the CA file at which a verified chain has ended since it was first loaded;
//! * the last one of the CA file to expire, because nobody is accepted after that.
//!
//! Of several certificates for one authority the latest that follows without a gap counts, because one valid chain is
//! enough. An authority that nobody uses does not count, because bundles keep old ones.

use super::certificate::{Certificate, Validity};
use super::chain::TrustStore;

const HOUR_SECS: i64 = 60 * 60;
const DAY_SECS: i64 = 24 * HOUR_SECS;
/// Authorities can sign each other in a circle.
const ISSUERS_MAX: usize = 10;

/// Times are in seconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// The earliest end of a certificate.
    pub not_after: i64,
    /// The earliest time at which the renewal of a certificate is overdue.
    pub renewal_due: i64,
    /// The name of the certificate whose renewal is due first, in quotes.
    pub subject: String,
    /// The end of that certificate.
    pub subject_not_after: i64,
}

/// An authority that is not valid now, and without which every handshake fails: the intermediate that has issued our
/// own certificate, or the last of the CA file. A valid copy replaces it.
///
/// The issuers further up don't count, because the other side may trust the intermediate, or have a valid copy of them.
pub(super) fn invalid_authority<'a>(
    chain: &'a [Certificate],
    trusted: Option<&'a TrustStore>,
    now: i64,
) -> Option<&'a Certificate> {
    let is_valid = |certificate: &Certificate| certificate.validity.check(now).is_ok();
    let anchors = Vec::from_iter(trusted.into_iter().flat_map(TrustStore::certificates));
    if !anchors.iter().copied().any(is_valid)
        && let Some(last) = latest(anchors.iter().copied(), now)
    {
        return Some(last);
    }
    let (own, sent) = chain.split_first()?;
    let is_issuer = |issuer: &&Certificate| may_have_issued(issuer, own);
    if sent.iter().chain(anchors).filter(is_issuer).any(is_valid) {
        return None;
    }
    sent.iter()
        .filter(is_issuer)
        .find(|issuer| issuer.subject != issuer.issuer)
}

fn may_have_issued(issuer: &Certificate, issued: &Certificate) -> bool {
    let key_ids = issuer.key_id.as_ref().zip(issued.issuer_key_id.as_ref());
    issuer.subject == issued.issuer && key_ids.is_none_or(|(own, wanted)| own == wanted)
}

/// The issuers of our own certificate, and the last authority of the CA file. `chain` begins with our own certificate.
fn required_authorities<'a>(
    chain: &'a [Certificate],
    trusted: Option<&'a TrustStore>,
    now: i64,
) -> Vec<&'a Certificate> {
    let Some((own, sent)) = chain.split_first() else {
        return Vec::new();
    };
    let anchors = Vec::from_iter(trusted.into_iter().flat_map(TrustStore::certificates));
    let mut authorities = issuers(own, sent, &anchors, now);
    authorities.extend(latest(anchors.iter().copied(), now));
    authorities
}

/// The authorities that have vouched for a client or a peer, or their renewals.
fn used_authorities(trusted: &TrustStore, now: i64) -> impl Iterator<Item = &Certificate> {
    trusted.used().filter_map(move |used| {
        let is_same = |other: &&Certificate| other.subject == used.subject && other.key == used.key;
        latest(trusted.certificates().filter(is_same), now)
    })
}

/// `chain` begins with our own certificate.
pub(super) fn earliest(chain: &[Certificate], trusted: Option<&TrustStore>, now: i64) -> Option<Expiry> {
    let own = chain.first()?;
    let mut authorities = required_authorities(chain, trusted, now);
    authorities.extend(trusted.into_iter().flat_map(|trusted| used_authorities(trusted, now)));

    let own_margin = own_margin(own.validity);
    let mut first = (own.validity.not_after - own_margin, own);
    let mut not_after = own.validity.not_after;
    for authority in authorities {
        let end = authority.validity.not_after;
        // A certificate that is its own authority is renewed like any other of ours.
        let is_own = authority.key == own.key;
        let due = end
            - if is_own {
                own_margin
            } else {
                authority_margin(authority.validity).max(own_margin)
            };
        if due < first.0 {
            first = (due, authority);
        }
        not_after = not_after.min(end);
    }
    let (renewal_due, subject) = first;
    Some(Expiry {
        not_after,
        renewal_due,
        subject: subject.to_string(),
        subject_not_after: subject.validity.not_after,
    })
}

/// Issuers renew with half or a third of the lifetime left, so a quarter means that they have failed.
fn own_margin(validity: Validity) -> i64 {
    (lifetime(validity) / 4).min(7 * DAY_SECS)
}

/// Longer, because a new authority must reach every client.
fn authority_margin(validity: Validity) -> i64 {
    (lifetime(validity) / 10).min(30 * DAY_SECS)
}

/// Without the time by which issuers backdate a certificate for slow clocks, which is up to an hour.
fn lifetime(validity: Validity) -> i64 {
    let whole = (validity.not_after - validity.not_before).max(0);
    (whole - HOUR_SECS).max(whole / 2)
}

/// The issuers of `own`, up to a trusted or self-signed one, or as far as we have them.
fn issuers<'a>(
    own: &'a Certificate,
    sent: &'a [Certificate],
    anchors: &[&'a Certificate],
    now: i64,
) -> Vec<&'a Certificate> {
    let mut found = Vec::new();
    let mut last = own;
    while found.len() < ISSUERS_MAX && last.subject != last.issuer {
        let is_issuer = |issuer: &&Certificate| may_have_issued(issuer, last);
        let anchor = latest(anchors.iter().copied().filter(is_issuer), now);
        // Clients may lack our CA file, so what we send counts as well.
        let intermediate = latest(
            sent.iter().filter(is_issuer).filter(|sent| sent.subject != sent.issuer),
            now,
        );
        found.extend(anchor.into_iter().chain(intermediate));
        match (anchor, intermediate) {
            (None, Some(intermediate)) => last = intermediate,
            (None, None) => {
                found.extend(latest(sent.iter().filter(is_issuer), now));
                break;
            }
            (Some(_), _) => break,
        }
    }
    found
}

/// Of certificates that can replace each other, the last one that takes over without a gap from now on.
fn latest<'a>(certificates: impl Iterator<Item = &'a Certificate>, now: i64) -> Option<&'a Certificate> {
    let mut all = Vec::from_iter(certificates);
    all.sort_by_key(|certificate| certificate.validity.not_before);
    all.into_iter().reduce(|last, next| {
        let covered_until = last.validity.not_after.max(now);
        let takes_over =
            next.validity.not_before <= covered_until && next.validity.not_after >= last.validity.not_after;
        if takes_over { next } else { last }
    })
}

#[cfg(test)]
mod tests;
