//! `quoratectl pki rotate-ca`: replaces the CA while the cluster runs.
//!
//! ```text
//!           ca.pem      leaves of   ca-key.pem   also there
//! idle      old         old         old
//! begin     old + new   old         old          next-ca-key.pem
//! reissue   old + new   new         new          old-ca.pem
//! finish    new         new         new
//! ```
//!
//! Between two steps, all members and clients must have read the files again. Then every connection succeeds, whichever
//! CA issued the certificate of the other side. The two files that exist only during a rotation tell the steps apart,
//! so a step that was interrupted is completed by the same command.

use std::path::Path;

use anyhow::{Context as _, Result, bail};
use quorate_os::atomic_file::{remove, rename};
use quorate_pki::authority::{certificate_of, new_key};
use quorate_pki::lifetime::Lifetime;
use quorate_pki::{Authority, Certificate, bundle};

use super::directory::{Leaf, PkiDir, StagedFile};
use super::flags::quoted;
use super::{issue, load, warn_if_truncated};
use crate::common::Output;

#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    step: Step,
}

#[derive(Debug, clap::Subcommand)]
enum Step {
    /// Step 1: make a new CA, and let ca.pem hold the old and the new one
    Begin {
        /// How long the new CA is valid
        #[arg(long, value_name = "TIME", default_value = "10y")]
        ca_lifetime: Lifetime,
    },
    /// Step 2: issue all certificates anew, by the new CA
    Reissue(Reissue),
    /// Step 3: remove the old CA from ca.pem
    Finish,
}

/// How far the rotation is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Idle,
    Begun,
    Reissued,
}

impl State {
    pub fn of(pki: &PkiDir) -> Self {
        if pki.next_ca_key().exists() {
            Self::Begun
        } else if pki.old_ca().exists() {
            Self::Reissued
        } else {
            Self::Idle
        }
    }

    /// The step that led here. To repeat it is harmless.
    pub const fn last_step(self) -> Option<&'static str> {
        match self {
            Self::Idle => None,
            Self::Begun => Some("begin"),
            Self::Reissued => Some("reissue"),
        }
    }
}

impl Arguments {
    pub fn run(self, dir: &Path, output: &mut Output) -> Result<()> {
        let pki = PkiDir::open(dir)?;
        let trusted = load::certificates(&pki.bundle())?;
        match self.step {
            Step::Begin { ca_lifetime } => begin(&pki, trusted, ca_lifetime, output),
            Step::Reissue(reissue) => reissue.run(&pki, &trusted, output),
            Step::Finish => finish(&pki, &trusted, output),
        }
    }
}

fn begin(pki: &PkiDir, mut trusted: Vec<Certificate>, lifetime: Lifetime, output: &mut Output) -> Result<()> {
    let key_path = pki.next_ca_key();
    let key = match State::of(pki) {
        State::Reissued => bail!(
            "the last rotation is not complete: {} still trusts its old CA. Run {} first",
            pki.bundle().display(),
            command(pki, "finish")
        ),
        State::Begun => load::key(&key_path)?,
        State::Idle => {
            let key = new_key()?;
            StagedFile::key(&key_path, &key.serialize_pem())?.commit()?;
            key
        }
    };
    let new = match certificate_of(&key, &trusted) {
        Some(new) => {
            output.line(format_args!("the rotation to {} has begun already", new.subject));
            new.clone()
        }
        None => {
            let new = Authority::create(key, lifetime.0)?.certificate;
            output.line(format_args!(
                "{} now holds the old CA and the new one, {}, valid until {}",
                pki.bundle().display(),
                new.subject,
                new.not_after.date()
            ));
            trusted.push(new.clone());
            StagedFile::cert(&pki.bundle(), &bundle::pem(&trusted))?.commit()?;
            new
        }
    };
    next(pki, State::Begun, &new, output);
    Ok(())
}

#[derive(Debug, clap::Args)]
struct Reissue {
    /// How long the certificates are valid [default: as long as before]
    #[arg(long, value_name = "TIME")]
    lifetime: Option<Lifetime>,

    /// Give the certificates new keys
    #[arg(long)]
    new_keys: bool,
}

impl Reissue {
    fn run(self, pki: &PkiDir, trusted: &[Certificate], output: &mut Output) -> Result<()> {
        let (new, old) = match State::of(pki) {
            State::Idle => bail!("there is no new CA yet: run {} first", command(pki, "begin")),
            State::Begun => {
                let next = pki.next_ca_key();
                if certificate_of(&load::key(&next)?, trusted).is_none() {
                    bail!("the first step was interrupted: run {} again", command(pki, "begin"));
                }
                let new = load::authority(trusted, &pki.bundle(), &next)?;
                let old = replaced(pki, trusted, &new.certificate)?;
                (new, old)
            }
            State::Reissued => (issue::authority(pki, trusted)?, load::certificates(&pki.old_ca())?),
        };
        let mut failed = Vec::new();
        for leaf in pki.leaves()? {
            if let Err(error) = self.reissue(&leaf, &new, &old, trusted, output) {
                failed.push(format!("{}: {error:#}", leaf.cert().display()));
            }
        }
        if !failed.is_empty() {
            bail!(
                "this step is not complete, because these certificates could not be issued anew:\n{}",
                failed.join("\n")
            );
        }
        if State::of(pki) == State::Begun {
            StagedFile::cert(&pki.old_ca(), &bundle::pem(&old))?.commit()?;
            // This replaces the key of the old CA, which must issue nothing more.
            let next = pki.next_ca_key();
            let current = pki.ca_key();
            rename(&next, &current).with_context(|| format!("rename {} to {}", next.display(), current.display()))?;
        }
        output.line(format_args!(
            "all certificates are issued by the new CA, {}; the next step removes {}",
            new.certificate.subject,
            subjects(&old)
        ));
        next(pki, State::Reissued, &new.certificate, output);
        Ok(())
    }

    fn reissue(
        &self,
        leaf: &Leaf,
        new: &Authority,
        old: &[Certificate],
        trusted: &[Certificate],
        output: &mut Output,
    ) -> Result<()> {
        let Some(current) = leaf.read()? else { return Ok(()) };
        let is_of = |authorities: &[Certificate]| authorities.iter().any(|ca| current.is_issued_by(ca));
        // A CA that the user has added to the bundle is not part of the rotation.
        if is_of(trusted) && !is_of(old) {
            return Ok(());
        }
        let lifetime = self
            .lifetime
            .map_or_else(|| current.next_lifetime(trusted), |lifetime| lifetime.0);
        let issued = issue::reissue(new, leaf, &current, lifetime, self.new_keys)?;
        output.line(format_args!(
            "issued {} anew, valid until {}",
            leaf.cert().display(),
            issued.not_after.date()
        ));
        warn_if_truncated(&issued, &new.certificate, output);
        Ok(())
    }
}

/// The CAs that `new` replaces: the one that has issued certificates so far. If its key is lost, nothing tells which
/// one that was, and all others are replaced.
fn replaced(pki: &PkiDir, trusted: &[Certificate], new: &Certificate) -> Result<Vec<Certificate>> {
    if pki.ca_key().exists() {
        let old = issue::authority(pki, trusted)?.certificate;
        return Ok(vec![old]);
    }
    let others = trusted.iter().filter(|ca| ca.der != new.der);
    Ok(others.cloned().collect())
}

fn finish(pki: &PkiDir, trusted: &[Certificate], output: &mut Output) -> Result<()> {
    match State::of(pki) {
        State::Idle => {
            output.line("no rotation of the CA is under way");
            return Ok(());
        }
        State::Begun => bail!(
            "certificates of the old CA are still in use: run {} first",
            command(pki, "reissue")
        ),
        State::Reissued => {}
    }
    let old = load::certificates(&pki.old_ca())?;
    for leaf in pki.leaves()? {
        let current = leaf.read()?;
        if current.is_some_and(|current| old.iter().any(|ca| current.is_issued_by(ca))) {
            bail!(
                "{} is still issued by the old CA: run {} again",
                leaf.cert().display(),
                command(pki, "reissue")
            );
        }
    }
    let kept: Vec<&Certificate> = trusted
        .iter()
        .filter(|ca| old.iter().all(|old| old.der != ca.der))
        .collect();
    StagedFile::cert(&pki.bundle(), &bundle::pem(kept))?.commit()?;
    remove(&pki.old_ca()).with_context(|| format!("remove {}", pki.old_ca().display()))?;
    output.line(format_args!(
        "{} no longer holds {}; the rotation is complete",
        pki.bundle().display(),
        subjects(&old)
    ));
    output.line("Copy it to all members and clients that have a copy of their own.");
    Ok(())
}

fn subjects(certificates: &[Certificate]) -> String {
    let subjects: Vec<_> = certificates.iter().map(|one| one.subject.as_str()).collect();
    subjects.join(" and ")
}

fn command(pki: &PkiDir, step: &str) -> String {
    format!("`quoratectl pki rotate-ca {step} --dir {}`", quoted(pki.path()))
}

/// Says what to do after a step, and how to see that it has taken effect.
fn next(pki: &PkiDir, state: State, new: &Certificate, output: &mut Output) {
    let new = new.subject.trim_start_matches("CN=");
    let (files, seen, restart, step) = match state {
        State::Idle => return,
        State::Begun => (
            "ca.pem",
            format!("'{new}'"),
            "\n     Restart programs that read ca.pem only at their start, as etcd does.",
            "reissue",
        ),
        State::Reissued => ("the new certificates", format!("'^issuer=.*{new}'"), "", "finish"),
    };
    output.line(format_args!(
        "\nNext:\n  \
         1. Copy {files} to the members and clients that have copies of their own.\n  \
         2. Wait until all members use them, which takes ten seconds at most. Each one logs \"reloaded changed tls files\"\n     \
         for its client port and for its peer port. From elsewhere, this prints a line for a port that uses them:\n       \
         openssl s_client -connect HOST:2379 </dev/null 2>/dev/null | grep {seen}{restart}\n  \
         3. Run {}",
        command(pki, step)
    ));
}
