//! Cuts while `quoratectl` writes a snapshot, a backup or a data directory to the spare disk. Exit status 0 is an
//! acknowledgement: the result must then have all writes that were acknowledged before the command began.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use quorate_kit::background::wait_for;
use quorate_kit::binary::program;
use quorate_kit::check::Violation;
use quorate_kit::cluster::{LIMIT, ROOT};
use quorate_kit::wait::until;
use quorate_kit::{Client, Config, Node};
use rand::RngExt;
use serde_json::Value;

use super::ledger::Acknowledged;
use super::site::{Site, wait_ready};
use super::timing::Timing;
use crate::support::binary;

#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Snapshot,
    Backup,
}

/// A snapshot file or a backup directory, which is written again and again.
pub struct Archive {
    kind: Kind,
    path: PathBuf,
    /// What the last successful command has promised. An interrupted one must not take it back.
    promised: Option<Acknowledged>,
    /// A command that starts `quoratectl` when it writes the archive.
    pub wrapper: Vec<OsString>,
}

/// A process of `quoratectl`. Dropping it kills it.
struct Tool {
    child: Child,
    log: PathBuf,
}

impl Archive {
    pub fn new(kind: Kind, site: &Site) -> Self {
        Self {
            kind,
            path: site.spare().join(format!("{kind:?}-{}", site.cuts)),
            promised: None,
            wrapper: Vec::new(),
        }
    }

    /// Sometimes moves to a new place, so that cuts also hit the first write.
    pub fn perhaps_start_over(&mut self, site: &mut Site) {
        if site.random.random_bool(0.25) {
            *self = Self::new(self.kind, site);
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Cuts the command that writes the archive, and with it the cluster.
    pub fn cut_writing(&mut self, site: &mut Site, timing: &mut Timing) -> Result<(), Violation> {
        let source = site.any_voter();
        let victims = site.victims(source);
        let acknowledged = site.ledger.acknowledged();
        let writing = Tool::spawn(site, &self.wrapper, &self.write_line(site, source));
        let has_succeeded = writing.cut(site, timing, &victims)?;
        if has_succeeded {
            self.promised = Some(acknowledged);
        }
        site.recover()?;
        let Some(promised) = &self.promised else { return Ok(()) };
        if !self.path.exists() {
            return Err(Violation(format!("the acknowledged {:?} is missing", self.kind)));
        }
        let data_dir = site.cluster.dir().join("restored");
        let mut node = restored_node(site, &data_dir);
        let mut restore = self.restore_line(&node, &data_dir);
        match self.kind {
            Kind::Snapshot => {}
            Kind::Backup if has_succeeded => {
                Tool::spawn(site, &[], &format!("backup verify {}", self.path.display())).succeeds()?;
            }
            // An interrupted run may have left changes that follow a gap and have no base yet. `backup verify` then
            // fails, and a restore must name its moment.
            Kind::Backup => restore += &format!(" --revision={}", self.last_restorable_revision(site)?),
        }
        Tool::spawn(site, &[], &restore).succeeds()?;
        check_restored(&mut node, promised)?;
        fs::remove_dir_all(data_dir).unwrap();
        Ok(())
    }

    /// Cuts the command that restores the archive, and perhaps also the first start of the restored member.
    pub fn cut_restore(&mut self, site: &mut Site, timing: &mut Timing) -> Result<(), Violation> {
        let source = site.any_voter();
        let acknowledged = site.ledger.acknowledged();
        Tool::spawn(site, &[], &self.write_line(site, source)).succeeds()?;
        self.promised = Some(acknowledged.clone());
        // The restore must create the parent too.
        let parent = site.spare().join("restored");
        let data_dir = parent.join("data");
        let mut node = restored_node(site, &data_dir);
        let restore = self.restore_line(&node, &data_dir);
        let has_succeeded = Tool::spawn(site, &[], &restore).cut(site, timing, &[])?;
        // An interrupted restore leaves a whole member or none, and in that case can be repeated.
        if !has_succeeded && !data_dir.join("member").exists() {
            Tool::spawn(site, &[], &restore).succeeds()?;
        }
        if site.random.random() {
            site.cut_start_of(&mut node);
        }
        check_restored(&mut node, &acknowledged)?;
        fs::remove_dir_all(parent).unwrap();
        // Otherwise the next cut could bring the directory back.
        File::open(site.spare()).unwrap().sync_all().unwrap();
        Ok(())
    }

    fn last_restorable_revision(&self, site: &Site) -> Result<i64, Violation> {
        let printed = Tool::spawn(site, &[], &format!("backup list -w json {}", self.path.display())).succeeds()?;
        let list: Value = serde_json::from_str(&printed).unwrap_or_else(|error| panic!("{error}: {printed}"));
        let last = list["restorable"].as_array().and_then(|ranges| ranges.last());
        last.and_then(|range| range["to"]["revision"].as_i64())
            .ok_or_else(|| Violation(format!("the acknowledged backup has nothing to restore: {printed}")))
    }

    fn write_line(&self, site: &Site, source: usize) -> String {
        let command = match self.kind {
            Kind::Snapshot => "snapshot save",
            Kind::Backup => "backup run --once --retention=0s",
        };
        let url = site.cluster[source].config.client_url();
        let path = self.path.display();
        format!(
            "{command} {path} --endpoints={url} --user={}:{}",
            ROOT.name, ROOT.password
        )
    }

    fn restore_line(&self, node: &Node, data_dir: &Path) -> String {
        let command = match self.kind {
            Kind::Snapshot => "snapshot restore",
            Kind::Backup => "backup restore",
        };
        let name = &node.config.name;
        let peer = node.config.peer_url();
        format!(
            "{command} {} --name={name} --initial-cluster={name}={peer} --initial-advertise-peer-urls={peer} \
             --data-dir={}",
            self.path.display(),
            data_dir.display()
        )
    }
}

impl Tool {
    fn spawn(site: &Site, wrapper: &[OsString], line: &str) -> Self {
        let log = site.cluster.dir().join("quoratectl.log");
        let file = File::create(&log).unwrap();
        let mut words = wrapper.to_vec();
        words.push(program(env!("CARGO_BIN_EXE_quoratectl")).into());
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).args(line.split_whitespace());
        let child = command.stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap();
        Self { child, log }
    }

    /// Returns whether the command had succeeded before the cut.
    fn cut(mut self, site: &mut Site, timing: &mut Timing, members: &[usize]) -> Result<bool, Violation> {
        timing.wait(&mut site.random, || self.child.try_wait().unwrap().is_some());
        site.cut_with_command(members, &mut self.child);
        // A process that was killed has no exit code.
        match self.child.wait().unwrap().code() {
            Some(_) => self.succeeds().map(|_| true),
            None => Ok(false),
        }
    }

    /// Returns what the command has printed.
    fn succeeds(mut self) -> Result<String, Violation> {
        let status = until("quoratectl to end", LIMIT, || self.child.try_wait().unwrap());
        let printed = fs::read_to_string(&self.log).unwrap();
        if status.success() {
            return Ok(printed);
        }
        Err(Violation(format!("quoratectl has failed: {printed}")))
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn restored_node(site: &Site, data_dir: &Path) -> Node {
    let config = Config::new(binary(), site.cluster.dir());
    Node::prepare(config.flag(&format!("--data-dir={}", data_dir.display())))
}

fn check_restored(node: &mut Node, promised: &Acknowledged) -> Result<(), Violation> {
    node.relaunch();
    wait_ready(node)?;
    let client = Client::new(vec![node.rpc()]);
    let anonymous = client.clone();
    let token = wait_for(async move { anonymous.log_in(ROOT).await })
        .map_err(|status| Violation(format!("the restored member refuses root: {status}")))?;
    promised.check(client.with_token(Some(&token)))?;
    node.kill();
    Ok(())
}
