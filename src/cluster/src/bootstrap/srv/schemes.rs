//! Which records belong to one member if a domain has records for both https and http.

use std::collections::BTreeSet;

use quorate_client::srv::Target;
use quorate_types::Scheme;

#[derive(Clone, PartialEq, Eq)]
pub struct Record {
    /// The name that was queried.
    pub name: String,
    pub scheme: Scheme,
    pub target: Target,
}

impl Record {
    pub fn url(&self) -> String {
        format!("{}://{}", self.scheme.name(), self.target.authority())
    }

    fn host(&self) -> String {
        self.target.host.to_ascii_lowercase()
    }
}

/// Whether a record of the other scheme names the same member: it has the same host and port, or both schemes list the
/// same hosts. With a single host, the ports may as well be those of different members.
pub fn is_repeated(record: &Record, all: &[Record]) -> bool {
    let (same, other): (Vec<_>, Vec<_>) = all.iter().partition(|one| one.scheme == record.scheme);
    let hosts = |records: &[&Record]| records.iter().map(|one| one.host()).collect::<BTreeSet<_>>();
    let are_mirrors = same.len() == other.len() && hosts(&same).len() > 1 && hosts(&same) == hosts(&other);
    are_mirrors
        || other
            .iter()
            .any(|one| (one.host(), one.target.port) == (record.host(), record.target.port))
}

/// The https record of the member that has this http record, if there is one. `uses_both`: this member advertises both
/// schemes, so the others probably do, too.
pub fn https_partner<'a>(record: &Record, all: &'a [Record], uses_both: bool) -> Option<&'a Record> {
    let partner_among = |is_candidate: &dyn Fn(&Record) -> bool| {
        let candidates = all.iter().filter(|one| is_candidate(one));
        let (https, http): (Vec<_>, Vec<_>) = candidates.partition(|one| one.scheme.is_tls());
        let position = http.iter().position(|one| *one == record)?;
        (https.len() == http.len() && (uses_both || http.len() == 1)).then(|| https[position])
    };
    partner_among(&|one| one.host() == record.host()).or_else(|| partner_among(&|_| uses_both))
}
