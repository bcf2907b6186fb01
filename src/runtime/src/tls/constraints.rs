//! Name constraints: the names that an authority may sign for. They hold for every certificate below it, and for each
//! kind of name separately: an authority restricted to some host names may still sign for any address.
//!
//! As in Go, `example.com` includes all names below it, and `.example.com` only those. The second form is not standard,
//! but in use. Constraints on directory names and other kinds are not understood.

use std::net::IpAddr;

use x509_parser::extensions::{GeneralName, GeneralSubtree, NameConstraints};

use super::der;
use super::names::{self, Names};
use super::refusal::Refusal;

#[derive(Debug, Default)]
pub(super) struct Constraints {
    permitted: Subtrees,
    excluded: Subtrees,
}

/// Sets of names, one list for each kind.
#[derive(Debug, Default)]
struct Subtrees {
    hosts: Vec<String>,
    ranges: Vec<Range>,
    emails: Vec<String>,
    uris: Vec<String>,
}

#[derive(Debug)]
struct Range {
    network: IpAddr,
    mask: IpAddr,
}

impl Constraints {
    /// Also returns whether all constraints were understood.
    pub(super) fn of(constraints: &NameConstraints<'_>, encoded: &[u8]) -> Result<(Self, bool), Refusal> {
        // The parser drops a list with a malformed entry, which would lift all constraints of that list.
        let lists = der::sequence(encoded).ok_or(MALFORMED)?;
        let present = lists.iter().filter(|list| !list.content.is_empty()).count();
        let parsed = constraints
            .permitted_subtrees
            .iter()
            .chain(&constraints.excluded_subtrees);
        if present == 0 || parsed.count() != present {
            return Err(MALFORMED);
        }
        let (permitted, first) = Subtrees::of(constraints.permitted_subtrees.as_deref())?;
        let (excluded, second) = Subtrees::of(constraints.excluded_subtrees.as_deref())?;
        Ok((Self { permitted, excluded }, first && second))
    }

    /// Checks that a certificate below this authority may have these names.
    pub(super) fn check(&self, names: &Names) -> Result<(), Refusal> {
        let Self { permitted, excluded } = self;
        for address in &names.addresses {
            let within = |range: &Range| range.contains(*address);
            check(
                "IP address",
                address,
                &permitted.ranges,
                &excluded.ranges,
                within,
                within,
            )?;
        }
        for host in &names.hosts {
            let permits = |tree: &String| is_below(tree, host);
            let excludes = |tree: &String| is_below(tree, host) || covers(host, tree);
            check("DNS name", host, &permitted.hosts, &excluded.hosts, permits, excludes)?;
        }
        for uri in &names.uris {
            let host = host_of(uri)
                .ok_or_else(|| Refusal::ConstrainedName(format!("the URI {uri:?} has no host to compare")))?;
            let within = |tree: &String| is_below(tree, host);
            check("URI", uri, &permitted.uris, &excluded.uris, within, within)?;
        }
        for email in &names.emails {
            if !email.contains('@') {
                return Err(Refusal::ConstrainedName(format!("{email:?} is no email address")));
            }
            let within = |tree: &String| is_mailbox_in(tree, email);
            check(
                "email address",
                email,
                &permitted.emails,
                &excluded.emails,
                within,
                within,
            )?;
        }
        Ok(())
    }
}

/// If no permitted tree of its kind is given, every name is permitted.
fn check<T>(
    kind: &str,
    name: &impl ToString,
    permitted: &[T],
    excluded: &[T],
    permits: impl Fn(&T) -> bool,
    excludes: impl Fn(&T) -> bool,
) -> Result<(), Refusal> {
    let refuse = |why| Err(Refusal::ConstrainedName(format!("{kind} {:?} {why}", name.to_string())));
    if !permitted.is_empty() && !permitted.iter().any(permits) {
        return refuse("is not permitted by any constraint");
    }
    if excluded.iter().any(excludes) {
        refuse("is excluded by a constraint")
    } else {
        Ok(())
    }
}

impl Subtrees {
    fn of(trees: Option<&[GeneralSubtree<'_>]>) -> Result<(Self, bool), Refusal> {
        let mut found = Self::default();
        let mut are_understood = true;
        for tree in trees.unwrap_or_default() {
            match &tree.base {
                GeneralName::DNSName(name) => found.hosts.push(text(name)?),
                GeneralName::RFC822Name(name) => found.emails.push(text(name)?),
                GeneralName::URI(name) => found.uris.push(text(name)?),
                GeneralName::IPAddress(bytes) => found.ranges.push(Range::of(bytes).ok_or(MALFORMED)?),
                GeneralName::Invalid(..) => return Err(MALFORMED),
                _ => are_understood = false,
            }
        }
        Ok((found, are_understood))
    }
}

const MALFORMED: Refusal = Refusal::Malformed("one of its name constraints is malformed");

fn text(name: &str) -> Result<String, Refusal> {
    if name.bytes().all(|byte| byte.is_ascii_graphic()) && !name.ends_with('.') {
        Ok(name.to_owned())
    } else {
        Err(MALFORMED)
    }
}

impl Range {
    fn of(bytes: &[u8]) -> Option<Self> {
        let (network, mask) = bytes.split_at(bytes.len() / 2);
        let range = Self {
            network: names::address(network)?,
            mask: names::address(mask)?,
        };
        let mask = range.mask_bits();
        // A valid mask has only zeros after its ones.
        (mask.leading_ones() == mask.count_ones()).then_some(range)
    }

    /// The mask in the upper bits, so that IPv4 and IPv6 masks are handled alike.
    fn mask_bits(&self) -> u128 {
        bits(self.mask)
    }

    fn contains(&self, address: IpAddr) -> bool {
        self.network.is_ipv4() == address.is_ipv4()
            && bits(address) & self.mask_bits() == bits(self.network) & self.mask_bits()
    }
}

fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u128::from(u32::from(address)) << 96,
        IpAddr::V6(address) => u128::from(address),
    }
}

/// Whether `host` is `tree` or below it. If `tree` begins with a dot, `host` must be below it.
fn is_below(tree: &str, host: &str) -> bool {
    let Some(at) = host.len().checked_sub(tree.len()) else {
        return false;
    };
    let (Some(above), Some(end)) = (host.get(..at), host.get(at..)) else {
        return false;
    };
    end.eq_ignore_ascii_case(tree)
        && (tree.is_empty() || tree.starts_with('.') || above.is_empty() || above.ends_with('.'))
}

/// Whether `host` is a wildcard that also matches the excluded `tree`.
fn covers(host: &str, tree: &str) -> bool {
    match (host.strip_prefix('*'), tree.find('.')) {
        (Some(own), Some(dot)) => own.eq_ignore_ascii_case(&tree[dot..]),
        _ => false,
    }
}

/// The host of a URI. `None` also for an IP address, because URI constraints apply to host names only.
fn host_of(uri: &str) -> Option<&str> {
    let (_, rest) = uri.split_once("://")?;
    let authority = rest.split(['/', '?', '#']).next()?;
    let host = authority.rsplit('@').next()?;
    let host = host.split_once(':').map_or(host, |(host, _)| host);
    let is_address = host.starts_with('[') || host.parse::<IpAddr>().is_ok();
    (!host.is_empty() && !is_address).then_some(host)
}

/// Whether `email` matches `tree`, which is a mailbox, a host or a domain. The part before the `@` is case-sensitive.
fn is_mailbox_in(tree: &str, email: &str) -> bool {
    let Some((user, host)) = email.rsplit_once('@') else {
        return false;
    };
    match tree.rsplit_once('@') {
        Some((wanted, tree)) => wanted == user && tree.eq_ignore_ascii_case(host),
        None => is_below(tree, host),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trees(hosts: &[&str], emails: &[&str], uris: &[&str]) -> Subtrees {
        let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        Subtrees {
            hosts: owned(hosts),
            ranges: Vec::new(),
            emails: owned(emails),
            uris: owned(uris),
        }
    }

    #[test]
    fn names_are_within_a_tree_or_not() {
        let host = |name: &str| Names {
            hosts: vec![name.to_owned()],
            ..Names::default()
        };
        for (tree, name, is_permitted, is_excluded) in [
            ("example", "example", true, true),
            ("example", "a.EXAMPLE", true, true),
            ("example", "anexample", false, false),
            (".example", "example", false, false),
            (".example", "a.example", true, true),
            ("", "a", true, true),
            // A wildcard may match an excluded name, or more names than are permitted.
            ("a.example", "*.example", false, true),
            ("example", "*.example", true, true),
        ] {
            let permitted = Constraints {
                permitted: trees(&[tree], &[], &[]),
                excluded: Subtrees::default(),
            };
            assert_eq!(permitted.check(&host(name)).is_ok(), is_permitted, "{tree:?} {name}");
            let excluded = Constraints {
                permitted: Subtrees::default(),
                excluded: trees(&[tree], &[], &[]),
            };
            assert_eq!(excluded.check(&host(name)).is_err(), is_excluded, "{tree:?} {name}");
        }
    }

    #[test]
    fn a_malformed_entry_does_not_lift_the_constraints() {
        use x509_parser::prelude::FromDer;
        let is_valid = |excluded: &[u8]| {
            let lists = [der::encode(0xa0, b"\x30\x03\x82\x01a"), der::encode(0xa1, excluded)];
            let encoded = der::encode(der::SEQUENCE, &lists.concat());
            Constraints::of(&NameConstraints::from_der(&encoded).unwrap().1, &encoded).is_ok()
        };
        assert!(is_valid(b"\x30\x03\x82\x01b"));
        assert!(!is_valid(b"\x30\x03\x82\x01b\x30\x00"));
    }

    #[test]
    fn mailboxes_and_uris_count_by_their_host() {
        let constraints = Constraints {
            permitted: trees(&[], &["example", "one@other"], &["example"]),
            excluded: Subtrees::default(),
        };
        let mut names = Names::default();
        for (email, is_in) in [
            ("x@example", true),
            ("one@OTHER", true),
            ("two@other", false),
            ("example", false),
        ] {
            names.emails = vec![email.to_owned()];
            assert_eq!(constraints.check(&names).is_ok(), is_in, "{email}");
        }
        names.emails.clear();
        for (uri, is_in) in [
            ("spiffe://example/a", true),
            ("https://user@a.example:80/?x", true),
            ("https://other/", false),
            ("https://10.0.0.1/", false),
            ("urn:example", false),
        ] {
            names.uris = vec![uri.to_owned()];
            assert_eq!(constraints.check(&names).is_ok(), is_in, "{uri}");
        }
    }
}
