//! `make-mirror`: keeps another cluster equal to this one.

use std::cell::Cell;
use std::ffi::OsString;
use std::time::Duration;

use clap::Args;

use super::{Session, long_running, one};
use crate::common::{CommandResult, FAILED, Failure, GlobalFlags, prompt_password};
use quorate_import::key_copier::Copier;

/// How often the number of written keys is shown.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub struct MakeMirror {
    #[arg(value_name = "DESTINATION")]
    destination: Vec<OsString>,
    /// Only the keys that begin with this
    #[arg(long, default_value = "")]
    prefix: String,
    /// Prefix of the keys at the destination, in place of --prefix
    #[arg(long, default_value = "")]
    dest_prefix: String,
    /// Leave --prefix out of the keys at the destination
    #[arg(long)]
    no_dest_prefix: bool,
    /// Copy only the changes from this revision on
    #[arg(long, default_value_t = 0)]
    rev: i64,
    /// Most keys that one transaction may write
    #[arg(long, default_value_t = 128)]
    max_txn_ops: usize,
    /// The client's certificate for the destination
    #[arg(long, value_name = "FILE")]
    dest_cert: Option<String>,
    /// The key of that certificate
    #[arg(long, value_name = "FILE")]
    dest_key: Option<String>,
    /// The authorities that sign the destination's certificates
    #[arg(long, value_name = "FILE")]
    dest_cacert: Option<String>,
    /// With =false, a destination without a scheme is asked over TLS
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    dest_insecure_transport: Option<String>,
    /// Log in at the destination as this user: NAME or NAME:PASSWORD
    #[arg(long, value_name = "USER")]
    dest_user: Option<String>,
    /// The user's password there
    #[arg(long, value_name = "PASSWORD")]
    dest_password: Option<String>,
}

impl MakeMirror {
    pub async fn run(self, session: Session<'_>) -> CommandResult {
        let destination = one(&self.destination, "make-mirror takes one destination argument")?;
        if self.no_dest_prefix && !self.dest_prefix.is_empty() {
            let text = "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one";
            return Err(Failure::args(text));
        }
        let new_prefix = match (self.no_dest_prefix, &self.dest_prefix[..]) {
            (true, _) => "",
            (false, "") => &self.prefix,
            (false, prefix) => prefix,
        };
        let password = match &self.dest_user {
            Some(user) if self.dest_password.is_none() && !user.is_empty() && !user.contains(':') => {
                Some(prompt_password("Destination Password: ")?)
            }
            _ => self.dest_password.clone(),
        };
        // Scripts pass unset variables.
        let file = |flag: &Option<String>| flag.clone().filter(|name| !name.is_empty());
        let dest_flags = GlobalFlags {
            cert: file(&self.dest_cert),
            key: file(&self.dest_key),
            cacert: file(&self.dest_cacert),
            insecure_transport: self.dest_insecure_transport.clone(),
            user: self.dest_user.clone(),
            password,
            dial_timeout: session.global.dial_timeout.clone(),
            command_timeout: session.global.command_timeout.clone(),
            ..GlobalFlags::default()
        };
        let copy = Copier {
            from: long_running(session.client().await?).await?,
            to: long_running(&dest_flags.client_for(vec![destination])?).await?,
            prefix: self.prefix.clone().into_bytes(),
            new_prefix: new_prefix.to_owned().into_bytes(),
            ops_max: self.max_txn_ops.max(1),
            retry_timeout: Duration::ZERO,
            claim: None,
        };
        let written = Cell::new(0);
        let mirror = async {
            let revision = match self.rev {
                rev if rev > 1 => rev - 1,
                _ => copy.all(|done, _| written.set(done)).await?,
            };
            copy.changes(revision, |_, count| written.set(written.get() + count))
                .await
        };
        let report = async {
            loop {
                tokio::time::sleep(REPORT_INTERVAL).await;
                writeln!(session.out, "{}", written.get())?;
                session.out.flush()?;
            }
        };
        tokio::select! {
            ended = mirror => Err(match ended {
                Ok(()) => Failure::new(FAILED, "the source has ended the watch"),
                Err(status) => Failure::new(FAILED, status.message()),
            }),
            closed = report => closed,
        }
    }
}
