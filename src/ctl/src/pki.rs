//! `quoratectl pki`: a CA for one cluster, and the certificates of its members and clients.
//!
//! ```text
//! pki/ca.pem                         the CA; during a rotation, the old and the new one
//!     ca-key.pem                     its key
//!     members/NAME/server.pem        for the client port
//!                  server-key.pem
//!                  peer.pem          between members, as server and as client
//!                  peer-key.pem
//!     clients/NAME/client.pem        the name is the user's
//!                  client-key.pem
//! ```
//!
//! * [`init`], [`renew`], [`rotate`], [`show`] — the commands;
//! * [`secrets`] — the same in Kubernetes;
//! * [`directory`] — which files there are, and how they are replaced; [`load`] reads them;
//! * [`issue`] — issues certificates into the directory;
//! * [`flags`] — the node's flags for the files.
//!
//! The package `quorate-pki` defines the content of certificates.
//!
//! Invariants: a file is replaced as a whole. Renewal keeps the key, so a certificate and its key match at every
//! moment. Private keys are never printed, and only their owner can read them.

mod directory;
mod flags;
mod init;
mod issue;
mod load;
mod renew;
mod rotate;
mod secrets;
mod show;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use anyhow::Result;
use quorate_pki::Certificate;

use crate::common::Output;

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The folder of the certificates
    #[arg(long, global = true, value_name = "FOLDER", default_value = "pki")]
    dir: PathBuf,

    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Make a CA and certificates for members and clients, or add those that are missing
    #[command(after_help = flags::HELP)]
    Init(init::Arguments),
    /// Renew certificates that expire soon. Safe to run daily
    Renew(renew::Arguments),
    /// Replace the CA in three steps, while the cluster runs
    RotateCa(rotate::Arguments),
    /// List all certificates
    Show(show::Arguments),
    /// Make and renew the certificates of a cluster in Kubernetes, and keep them in Secrets. Runs in a pod
    Secrets(Box<secrets::Arguments>),
}

impl Arguments {
    pub fn run(self, output: &mut Output) -> Result<()> {
        match self.command {
            Command::Init(arguments) => arguments.run(&self.dir, output),
            Command::Renew(arguments) => arguments.run(&self.dir, output),
            Command::RotateCa(arguments) => arguments.run(&self.dir, output),
            Command::Show(arguments) => arguments.run(&self.dir, output),
            Command::Secrets(arguments) => arguments.run(output),
        }
    }
}

/// Warns if a certificate is valid for less time than intended, because its CA expires.
fn warn_if_truncated(issued: &Certificate, ca: &Certificate, output: &mut Output) {
    if issued.not_after == ca.not_after {
        output.warn(format_args!(
            "the CA expires on {}, and all certificates with it: replace it, beginning with `quoratectl pki rotate-ca \
             begin`",
            ca.not_after.date()
        ));
    }
}
