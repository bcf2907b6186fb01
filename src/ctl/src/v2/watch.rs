//! `watch` and `exec-watch`.

use std::ffi::OsString;
use std::process::{Command, Stdio};

use clap::Args;

use super::keys::{key_of, show};
use super::{BAD_ARGS, Session, bad_args};
use crate::common::{CommandResult, Failure};
use quorate_client::v2::keys::{KeysResponse, parse_response, path};
use quorate_client::v2::{Client, Error};

#[derive(Debug, Args)]
pub struct Watch {
    key: Vec<OsString>,
    /// Go on after the first change
    #[arg(short, long)]
    forever: bool,
    #[command(flatten)]
    flags: WatchFlags,
}

#[derive(Debug, Args)]
pub struct ExecWatch {
    #[arg(value_name = "KEY -- PROGRAM")]
    words: Vec<OsString>,
    #[arg(last = true, hide = true)]
    program: Vec<OsString>,
    #[command(flatten)]
    flags: WatchFlags,
}

#[derive(Debug, Args)]
struct WatchFlags {
    /// Begin after the change with this index
    #[arg(long, default_value_t = 0)]
    after_index: u64,
    /// Also wait for changes below a directory
    #[arg(short, long)]
    recursive: bool,
}

/// The changes of a key, one after another.
struct Changes {
    client: Client,
    key: String,
    recursive: bool,
    /// The index from which on changes count. 0: from now on.
    next: u64,
}

impl Changes {
    fn new(client: Client, key: String, flags: &WatchFlags) -> Self {
        Self {
            client,
            key,
            recursive: flags.recursive,
            next: if flags.after_index > 0 {
                flags.after_index + 1
            } else {
                0
            },
        }
    }

    async fn next(&mut self) -> Result<KeysResponse, Error> {
        loop {
            let mut query = vec![("recursive", self.recursive.to_string()), ("wait", "true".to_owned())];
            if self.next > 0 {
                query.push(("waitIndex", self.next.to_string()));
            }
            let response = self.client.wait(&path(&self.key, &query)).await?;
            // A server that stops, or that has waited long enough, ends the response without a change.
            if !response.body().is_empty() {
                let change = parse_response(&response)?;
                self.next = change.node.modified_index + 1;
                return Ok(change);
            }
        }
    }
}

impl Watch {
    pub async fn run(self, mut session: Session<'_>) -> CommandResult {
        let client = session.client().await?;
        let mut changes = Changes::new(client, key_of(&self.key)?, &self.flags);
        loop {
            let change = changes.next().await?;
            if change.node.dir {
                continue;
            }
            if self.flags.recursive {
                writeln!(session.out, "[{}] {}", change.action, change.node.key)?;
            }
            show(&mut session, &change)?;
            if !self.forever {
                return Ok(());
            }
        }
    }
}

impl ExecWatch {
    pub async fn run(self, mut session: Session<'_>) -> CommandResult {
        let client = session.client().await?;
        // Without `--`, the key comes last.
        let (key, program) = match (&self.program[..], &self.words[..]) {
            ([], [program @ .., key]) if !program.is_empty() => (key, program),
            ([_, ..], [key, ..]) => (key, &self.program[..]),
            _ => return Err(Failure::named(BAD_ARGS, "key and command to exec required")),
        };
        let mut changes = Changes::new(client, super::text(key)?, &self.flags);
        loop {
            let change = changes.next().await?;
            if change.node.dir {
                writeln!(session.err, "Ignored dir {} change", change.node.key)?;
                continue;
            }
            let started = Command::new(&program[0])
                .args(&program[1..])
                .env("ETCD_WATCH_ACTION", &change.action)
                .env("ETCD_WATCH_MODIFIED_INDEX", change.node.modified_index.to_string())
                .env("ETCD_WATCH_KEY", &change.node.key)
                .env("ETCD_WATCH_VALUE", &change.node.value)
                .stdin(Stdio::null())
                .spawn();
            match started {
                // The next change does not wait for the end of this program.
                Ok(mut child) => drop(std::thread::spawn(move || child.wait())),
                Err(error) => {
                    let name = program[0].display();
                    return Err(bad_args(format!("exec: \"{name}\": {error}")));
                }
            }
        }
    }
}
