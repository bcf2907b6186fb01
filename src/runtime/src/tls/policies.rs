//! Certificate policies, by RFC 5280 section 6.1 as corrected by RFC 9618. We require no policy ourselves, so policies
//! matter only if an authority demands one that is valid for the whole chain.
//!
//! The RFC keeps a graph of all levels. The last level is enough to tell whether a policy remains valid at the end. So
//! we only keep the policies that are valid there, each with the policies that may follow it.

use std::collections::{HashMap, HashSet};

use x509_parser::extensions::{ParsedExtension, PolicyMapping};

use super::certificate::Certificate;
use super::refusal::Refusal;

/// `anyPolicy`
const ANY: [u8; 4] = [0x55, 0x1d, 0x20, 0x00];

type Policy = Vec<u8>;

/// The policy extensions of a certificate.
#[derive(Debug, Default)]
pub(super) struct Policies {
    own: Vec<Policy>,
    /// Pairs of the issuer's name for a policy and the subject's name for it.
    mappings: Vec<(Policy, Policy)>,
    /// The number of further certificates after which each of these restrictions takes effect.
    explicit_after: Option<u32>,
    no_mapping_after: Option<u32>,
    no_any_after: Option<u32>,
}

impl Policies {
    /// Stores the content of a policy extension. Returns false for other extensions.
    pub(super) fn take(&mut self, extension: &ParsedExtension<'_>) -> Result<bool, Refusal> {
        match extension {
            ParsedExtension::CertificatePolicies(policies) => {
                let ids = policies.iter().map(|policy| policy.policy_id.as_bytes().to_vec());
                self.own = ids.collect();
                let different: HashSet<_> = self.own.iter().collect();
                if different.len() < self.own.len() {
                    return Err(Refusal::Malformed("it names a policy twice"));
                }
            }
            ParsedExtension::PolicyMappings(mappings) => {
                let pair = |mapping: &PolicyMapping<'_>| {
                    let [issuer, subject] = [&mapping.issuer_domain_policy, &mapping.subject_domain_policy];
                    (issuer.as_bytes().to_vec(), subject.as_bytes().to_vec())
                };
                self.mappings = mappings.mappings.iter().map(pair).collect();
            }
            ParsedExtension::PolicyConstraints(constraints) => {
                self.explicit_after = constraints.require_explicit_policy;
                self.no_mapping_after = constraints.inhibit_policy_mapping;
            }
            ParsedExtension::InhibitAnyPolicy(inhibit) => self.no_any_after = Some(inhibit.skip_certs),
            _ => return Ok(false),
        }
        Ok(true)
    }
}

/// The policies that are valid at one level of the chain, each with the policies that may follow it at the next level.
type Level = HashMap<Policy, HashSet<Policy>>;

fn insert(level: &mut Level, policy: &Policy) {
    level.insert(policy.clone(), HashSet::from([policy.clone()]));
}

/// The number of further certificates before a restriction takes effect.
struct Countdown(u32);

impl Countdown {
    fn pass(&mut self) {
        self.0 = self.0.saturating_sub(1);
    }

    fn limit(&mut self, after: Option<u32>) {
        self.0 = after.map_or(self.0, |after| after.min(self.0));
    }

    fn is_over(&self) -> bool {
        self.0 == 0
    }
}

/// Whether the policies allow a chain, which runs from the certificate below the trusted one down to the leaf. The
/// trusted certificate's own policies do not count.
pub(super) fn allow(chain: &[&Certificate]) -> bool {
    let never = u32::try_from(chain.len()).unwrap_or(u32::MAX).saturating_add(1);
    let mut explicit = Countdown(never);
    let mut no_mapping = Countdown(never);
    let mut no_any = Countdown(never);
    let mut top = Level::new();
    insert(&mut top, &ANY.to_vec());
    // `None` below a certificate without policies.
    let mut level = Some(top);
    for (n, certificate) in chain.iter().enumerate() {
        let Policies {
            own,
            mappings,
            explicit_after,
            no_mapping_after,
            no_any_after,
        } = &certificate.policies;
        let is_leaf = n + 1 == chain.len();
        let is_own_issuer = certificate.subject == certificate.issuer;
        let takes_any = !no_any.is_over() || (!is_leaf && is_own_issuer);
        level = level
            .filter(|_| !own.is_empty())
            .map(|above| next(&above, own, takes_any));
        if explicit.is_over() && level.is_none() {
            return false;
        }
        if is_leaf {
            explicit.pass();
            if *explicit_after == Some(0) {
                explicit = Countdown(0);
            }
            break;
        }
        if let Some(level) = &mut level
            && !map(level, mappings, !no_mapping.is_over())
        {
            return false;
        }
        if !is_own_issuer {
            for countdown in [&mut explicit, &mut no_mapping, &mut no_any] {
                countdown.pass();
            }
        }
        explicit.limit(*explicit_after);
        no_mapping.limit(*no_mapping_after);
        no_any.limit(*no_any_after);
    }
    !explicit.is_over() || level.is_some_and(|level| !level.is_empty())
}

/// The valid policies of a certificate that lists `own`, below the level `above`.
fn next(above: &Level, own: &[Policy], takes_any: bool) -> Level {
    let mut level = Level::new();
    let expected: HashSet<_> = above.values().flatten().collect();
    for policy in own.iter().filter(|policy| ***policy != ANY) {
        if expected.contains(policy) || above.contains_key(&ANY[..]) {
            insert(&mut level, policy);
        }
    }
    if takes_any && own.iter().any(|policy| **policy == ANY) {
        for policy in expected {
            if !level.contains_key(policy) {
                insert(&mut level, policy);
            }
        }
    }
    level
}

/// Renames policies for the certificates below. Returns false if a mapping contains `anyPolicy`, which is not allowed.
fn map(level: &mut Level, mappings: &[(Policy, Policy)], is_allowed: bool) -> bool {
    if !is_allowed {
        level.retain(|policy, _| !mappings.iter().any(|(issuer, _)| issuer == policy));
        return true;
    }
    let mut renamed = Level::new();
    for (issuer, subject) in mappings {
        if **issuer == ANY || **subject == ANY {
            return false;
        }
        renamed.entry(issuer.clone()).or_default().insert(subject.clone());
    }
    let has_any = level.contains_key(&ANY[..]);
    for (issuer, subjects) in renamed {
        if has_any || level.contains_key(&issuer) {
            level.insert(issuer, subjects);
        }
    }
    true
}
