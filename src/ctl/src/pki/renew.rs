//! `quoratectl pki renew`: renews certificates before they expire.

use std::path::Path;

use anyhow::{Result, bail};
use jiff::SignedDuration;
use jiff::civil::DateTime;
use quorate_pki::lifetime::{Lifetime, rounded};
use quorate_pki::{Authority, Certificate, utc};

use super::directory::{Leaf, PkiDir};
use super::{issue, load, warn_if_truncated};
use crate::common::Output;

/// As early as the members warn of it.
const CA_NOTICE: SignedDuration = SignedDuration::from_hours(30 * 24);

#[derive(Debug, Default, clap::Args)]
pub struct Arguments {
    /// Renew certificates that expire within this time [default: a third of their lifetime]
    #[arg(long, value_name = "TIME")]
    within: Option<Lifetime>,

    /// How long renewed certificates are valid [default: as long as before]
    #[arg(long, value_name = "TIME")]
    lifetime: Option<Lifetime>,

    /// Give renewed certificates new keys
    #[arg(long)]
    new_keys: bool,
}

impl Arguments {
    pub fn run(self, dir: &Path, output: &mut Output) -> Result<()> {
        let pki = PkiDir::open(dir)?;
        let trusted = load::certificates(&pki.bundle())?;
        let mut authority = None;
        let mut next: Option<(DateTime, Leaf)> = None;
        let mut failed = Vec::new();
        let mut renewed = 0;
        for leaf in pki.leaves()? {
            let outcome = self.renew(&pki, &leaf, &trusted, &mut authority, output);
            let path = leaf.cert();
            match outcome {
                Ok(Outcome::Kept(until)) if next.as_ref().is_none_or(|(first, _)| until < *first) => {
                    next = Some((until, leaf));
                }
                Ok(Outcome::Kept(_)) => {}
                Ok(Outcome::Renewed) => renewed += 1,
                Err(error) => failed.push(format!("{}: {error:#}", path.display())),
            }
        }
        if !failed.is_empty() {
            bail!("these certificates could not be renewed:\n{}", failed.join("\n"));
        }
        // No renewal helps then, and a new CA needs time to reach every client.
        if let Some(ca) = trusted.iter().max_by_key(|ca| ca.not_after)
            && ca.not_after.duration_since(utc::now()) < CA_NOTICE.min(ca.lifetime() / 10)
        {
            bail!(
                "the CA expires on {}: replace it, beginning with `quoratectl pki rotate-ca begin`",
                ca.not_after.date()
            );
        }
        match next {
            Some((until, leaf)) if renewed == 0 => output.line(format_args!(
                "nothing to renew: {} is the first to expire, in {}",
                leaf.cert().display(),
                rounded(until.duration_since(utc::now()))
            )),
            None if renewed == 0 => output.line(format_args!("there are no certificates in {}", dir.display())),
            _ => {}
        }
        Ok(())
    }

    fn renew(
        &self,
        pki: &PkiDir,
        leaf: &Leaf,
        trusted: &[Certificate],
        authority: &mut Option<Authority>,
        output: &mut Output,
    ) -> Result<Outcome> {
        let Some(old) = leaf.read()? else {
            bail!("the file was removed while the command ran");
        };
        let now = utc::now();
        let left = old.not_after.duration_since(now);
        let is_due = self.within.map_or(old.is_due(now), |within| left <= within.0);
        let fault = issue::fault(leaf, &old, trusted)?;
        if !is_due && fault.is_none() {
            return Ok(Outcome::Kept(old.not_after));
        }
        // The key of the CA may be kept elsewhere as long as nothing has to be renewed.
        let authority = match authority {
            Some(authority) => authority,
            None => authority.insert(issue::authority(pki, trusted)?),
        };
        let ca = &authority.certificate;
        if fault.is_none() && old.not_after >= ca.not_after {
            bail!(
                "it can't be valid for longer than its CA, which expires on {}: replace the CA, beginning with \
                 `quoratectl pki rotate-ca begin`",
                ca.not_after.date()
            );
        }
        let lifetime = self
            .lifetime
            .map_or_else(|| old.next_lifetime(trusted), |lifetime| lifetime.0);
        let new = issue::reissue(authority, leaf, &old, lifetime, self.new_keys)?;
        let why = match fault {
            Some(fault) => fault.text().to_owned(),
            None if left.is_positive() => format!("it would have expired in {}", rounded(left)),
            None => format!("it expired {} ago", rounded(left)),
        };
        output.line(format_args!(
            "renewed {} until {}: {why}",
            leaf.cert().display(),
            new.not_after.date()
        ));
        warn_if_truncated(&new, ca, output);
        Ok(Outcome::Renewed)
    }
}

enum Outcome {
    /// Not due; the certificate is valid until this time.
    Kept(DateTime),
    Renewed,
}
