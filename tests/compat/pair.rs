//! Runs the same sequence on the node under test and on the oracle, one operation at a time, and compares the results.

use std::time::Duration;

use quorate_kit::Binary;

use crate::op::{Op, literal};
use crate::reply::{Reply, Step};
use crate::shrink::shrink;
use crate::side::Side;

const SHRINKING: Duration = Duration::from_secs(120);

/// Two programs to compare.
#[derive(Clone, Debug)]
pub struct Binaries {
    pub ours: Binary,
    pub oracle: Binary,
}

#[derive(Debug)]
pub struct Pair {
    ours: Side,
    oracle: Side,
}

/// The first operation on which the two servers disagree.
#[derive(Debug)]
pub struct Mismatch {
    pub index: usize,
    pub text: String,
}

impl Binaries {
    pub fn pair(&self) -> Pair {
        Pair {
            ours: Side::start(&self.ours),
            oracle: Side::start(&self.oracle),
        }
    }
}

impl Pair {
    /// Runs a sequence on an emptied store. After a mismatch the pair cannot be used again.
    pub async fn run(&mut self, ops: &[Op]) -> Result<(), Mismatch> {
        self.begin(false).await?;
        self.go(ops).await?;
        self.end(ops.len()).await
    }

    async fn end(&mut self, index: usize) -> Result<(), Mismatch> {
        let (ours, oracle) = tokio::join!(self.ours.end(), self.oracle.end());
        both(ours, oracle, index, "clean up")
    }

    /// Runs a sequence on two new servers, to which no client has written.
    pub async fn run_fresh(&mut self, ops: &[Op]) -> Result<(), Mismatch> {
        self.begin(true).await?;
        self.go(ops).await?;
        self.end(ops.len()).await
    }

    async fn begin(&mut self, fresh: bool) -> Result<(), Mismatch> {
        let (ours, oracle) = tokio::join!(self.ours.begin(fresh), self.oracle.begin(fresh));
        both(ours, oracle, 0, "begin")
    }

    async fn go(&mut self, ops: &[Op]) -> Result<(), Mismatch> {
        for (index, op) in ops.iter().enumerate() {
            let (ours, oracle) = tokio::join!(self.ours.step(op), self.oracle.step(op));
            if ours != oracle || !ours.broken.is_empty() {
                return Err(self.mismatch(index, op, &ours, &oracle));
            }
        }
        Ok(())
    }

    fn mismatch(&mut self, index: usize, op: &Op, ours: &Step, oracle: &Step) -> Mismatch {
        let mut text = format!("operation {index}: {op:?}\n");
        if ours.reply != oracle.reply {
            text += &format!("  ours    {}\n  oracle  {}\n", show(&ours.reply), show(&oracle.reply));
        }
        if ours.seen != oracle.seen {
            text += &format!("  ours   watched {:?}\n  oracle watched {:?}\n", ours.seen, oracle.seen);
        }
        if ours.recorded != oracle.recorded {
            text += &format!(
                "  ours   stored {:?}\n  oracle stored {:?}\n",
                ours.recorded, oracle.recorded
            );
        }
        for (name, step) in [("ours", ours), ("oracle", oracle)] {
            for broken in &step.broken {
                text += &format!("  {name}: {broken}\n");
            }
        }
        for (name, side) in [("ours", &mut self.ours), ("oracle", &mut self.oracle)] {
            if !side.node.is_running() {
                text += &format!("  {name} has ended; its log:\n{}\n", side.node.tail());
            }
        }
        Mismatch {
            index,
            text: text.lines().map(shorten).collect(),
        }
    }
}

/// Cuts a line of the report to a readable length, because values may have a million bytes.
fn shorten(line: &str) -> String {
    const CHARACTERS_MAX: usize = 4_000;
    let mut short: String = line.chars().take(CHARACTERS_MAX).collect();
    if short.len() < line.len() {
        short.push_str(" …");
    }
    short.push('\n');
    short
}

fn both(
    ours: Result<(), tonic::Status>,
    oracle: Result<(), tonic::Status>,
    index: usize,
    what: &str,
) -> Result<(), Mismatch> {
    match (ours, oracle) {
        (Ok(()), Ok(())) => Ok(()),
        (ours, oracle) => Err(Mismatch {
            index,
            text: format!("{what}\n  ours    {ours:?}\n  oracle  {oracle:?}\n"),
        }),
    }
}

fn show(reply: &Reply) -> String {
    format!("{reply:?}")
}

/// Shortens the failing sequence for at most [`SHRINKING`], with new servers after each run that fails. Returns the
/// report: the name of the sequence, the first mismatch, and the shortest sequence to keep in `regressions.rs`.
pub async fn report(servers: &Binaries, whence: &str, ops: &[Op], found: Mismatch) -> String {
    let first = found.text.clone();
    let mut pair = servers.pair();
    let run = async |ops: &[Op]| {
        let outcome = pair.run(ops).await;
        if outcome.is_err() {
            pair = servers.pair();
        }
        outcome
    };
    let (shortest, last) = shrink(ops, found, SHRINKING, run).await;
    format!(
        "{whence}\n{first}\nshortest sequence that fails, {} operations, for regressions.rs:\n{}\nits mismatch:\n{}",
        shortest.len(),
        literal(&shortest),
        last.text
    )
}
