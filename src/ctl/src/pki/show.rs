//! `quoratectl pki show`: lists all certificates.

use std::path::Path;

use anyhow::{Context as _, Result, bail};
use jiff::civil::DateTime;
use quorate_pki::lifetime::rounded;
use quorate_pki::names::Host;
use quorate_pki::text::printable;
use quorate_pki::{Certificate, utc};
use serde::Serialize;

use super::directory::PkiDir;
use super::rotate::State;
use super::{issue, load};
use crate::common::Output;

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The form of the output
    #[arg(long, value_name = "FORM", default_value = "text")]
    output: Format,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Format {
    Text,
    Json,
}

#[derive(Debug, Serialize)]
struct CertificateInfo {
    file: String,
    subject: String,
    names: Vec<String>,
    usages: Vec<String>,
    issuer: String,
    serial: String,
    not_before: String,
    not_after: String,
    /// The reason why the certificate can't be used.
    problem: Option<String>,
    #[serde(skip)]
    end: DateTime,
}

impl Arguments {
    pub fn run(self, dir: &Path, output: &mut Output) -> Result<()> {
        let pki = PkiDir::open(dir)?;
        let trusted = load::certificates(&pki.bundle())?;
        let of_ca = |ca: &Certificate| CertificateInfo::of(&pki.bundle(), ca, None);
        let mut shown: Vec<_> = trusted.iter().map(of_ca).collect();
        let mut failed = Vec::new();
        for leaf in pki.leaves()? {
            let read = leaf.read().and_then(|read| {
                let certificate = read.context("the file was removed while the command ran")?;
                let fault = issue::fault(&leaf, &certificate, &trusted)?;
                Ok(CertificateInfo::of(&leaf.cert(), &certificate, fault))
            });
            match read {
                Ok(one) => shown.push(one),
                Err(error) => failed.push(format!("{}: {error:#}", leaf.cert().display())),
            }
        }
        match self.output {
            Format::Json => output.line(serde_json::to_string_pretty(&shown).context("write JSON")?),
            Format::Text => {
                shown.iter().for_each(|one| one.print(output));
                if let Some(step) = State::of(&pki).last_step() {
                    output.line(format_args!(
                        "\nThe CA is being replaced. `quoratectl pki rotate-ca {step}` says what to do next."
                    ));
                }
            }
        }
        if !failed.is_empty() {
            bail!("these certificates could not be read:\n{}", failed.join("\n"));
        }
        Ok(())
    }
}

impl CertificateInfo {
    fn of(file: &Path, certificate: &Certificate, fault: Option<issue::Fault>) -> Self {
        let now = utc::now();
        let time = |time: DateTime| format!("{time}Z");
        let problem = match fault {
            _ if certificate.is_expired(now) => Some("it has expired"),
            _ if certificate.not_before > now => Some("it is not valid yet"),
            fault => fault.map(issue::Fault::text),
        };
        let hosts = certificate.hosts.iter().map(|host| match host {
            Host::Dns(name) => printable(name),
            Host::Ip(address) => address.to_string(),
        });
        Self {
            file: printable(&file.to_string_lossy()),
            subject: certificate.subject.clone(),
            names: hosts.chain(certificate.other_names.iter().cloned()).collect(),
            usages: certificate.usages.clone(),
            issuer: certificate.issuer.clone(),
            serial: certificate.serial.clone(),
            not_before: time(certificate.not_before),
            not_after: time(certificate.not_after),
            problem: problem.map(str::to_owned),
            end: certificate.not_after,
        }
    }

    fn print(&self, output: &mut Output) {
        let left = self.end.duration_since(utc::now());
        let end = self.end.strftime("%Y-%m-%d %H:%M UTC");
        let when = if left.is_positive() {
            format!("in {}", rounded(left))
        } else {
            format!("{} ago", rounded(left))
        };
        output.line(&self.file);
        output.line(format_args!("  subject  {}", self.subject));
        if !self.names.is_empty() {
            output.line(format_args!("  names    {}", self.names.join(", ")));
        }
        output.line(format_args!("  usages   {}", self.usages.join(", ")));
        output.line(format_args!("  issuer   {}", self.issuer));
        output.line(format_args!("  expires  {end}, {when}"));
        if let Some(problem) = &self.problem {
            output.line(format_args!("  problem  {problem}"));
        }
    }
}
