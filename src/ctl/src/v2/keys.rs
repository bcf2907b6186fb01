//! The commands for keys and directories.

use std::ffi::OsString;

use clap::Args;
use http::Method;
use quorate_client::v2::keys::{KeysResponse, Node, encoded, parse_response, path};
use quorate_client::v2::{Body, Client, Error};

use super::{BAD_ARGS, Session, bad_args, text, value_or_input};
use crate::common::json::{self, Object};
use crate::common::{CommandResult, Failure};

#[derive(Debug, Args)]
pub struct Get {
    key: Vec<OsString>,
    /// Sort what is in a directory
    #[arg(long)]
    sort: bool,
    /// Ask the quorum
    #[arg(short, long)]
    quorum: bool,
}

#[derive(Debug, Args)]
pub struct Set {
    /// Without VALUE, the value is all of standard input
    #[arg(value_name = "KEY [VALUE]")]
    words: Vec<OsString>,
    /// Seconds until the key is removed
    #[arg(long, default_value_t = 0)]
    ttl: i64,
    /// Only if this is the value now
    #[arg(long, default_value = "")]
    swap_with_value: String,
    /// Only if the last change had this index
    #[arg(long, default_value_t = 0)]
    swap_with_index: u64,
}

#[derive(Debug, Args)]
pub struct Mk {
    /// Without VALUE, the value is all of standard input
    #[arg(value_name = "KEY [VALUE]")]
    words: Vec<OsString>,
    /// Make a key in the directory KEY, with a name after all that were made so before
    #[arg(long)]
    in_order: bool,
    /// Seconds until the key is removed
    #[arg(long, default_value_t = 0)]
    ttl: i64,
}

#[derive(Debug, Args)]
pub struct Update {
    /// Without VALUE, the value is all of standard input
    #[arg(value_name = "KEY [VALUE]")]
    words: Vec<OsString>,
    /// Seconds until the key is removed
    #[arg(long, default_value_t = 0)]
    ttl: i64,
}

#[derive(Debug, Args)]
pub struct Ls {
    key: Vec<OsString>,
    /// Sort the keys
    #[arg(long)]
    sort: bool,
    /// Also list what is in the directories
    #[arg(short, long)]
    recursive: bool,
    /// Put a slash after directories
    #[arg(short = 'p')]
    slash: bool,
    /// Ask the quorum
    #[arg(short, long)]
    quorum: bool,
}

#[derive(Debug, Args)]
pub struct Rm {
    key: Vec<OsString>,
    /// Also remove an empty directory
    #[arg(long)]
    dir: bool,
    /// Remove a directory with all that it has
    #[arg(short, long)]
    recursive: bool,
    /// Only if this is the value now
    #[arg(long, default_value = "")]
    with_value: String,
    /// Only if the last change had this index
    #[arg(long, default_value_t = 0)]
    with_index: u64,
}

#[derive(Debug, Args)]
pub struct Rmdir {
    key: Vec<OsString>,
}

#[derive(Debug, Args)]
pub struct Directory {
    key: Vec<OsString>,
    /// Seconds until the directory is removed
    #[arg(long, default_value_t = 0)]
    ttl: i64,
}

async fn send(client: &Client, method: Method, path: &str, body: Body) -> Result<KeysResponse, Error> {
    parse_response(&client.send(method, path, body).await?)
}

pub fn key_of(words: &[OsString]) -> Result<String, Failure> {
    let key = words.first().ok_or_else(|| Failure::named(BAD_ARGS, "key required"))?;
    text(key)
}

fn json_of(node: &Node) -> String {
    let nodes = node.nodes.as_ref().map(|nodes| json::array(nodes.iter().map(json_of)));
    Object::default()
        .raw("key", json::text(&node.key))
        .flag("dir", node.dir)
        .raw("value", json::text(&node.value))
        .raw("nodes", nodes.as_deref().unwrap_or("null"))
        .raw("createdIndex", node.created_index)
        .raw("modifiedIndex", node.modified_index)
        .optional("expiration", node.expiration.as_deref().map(json::text))
        .number("ttl", node.ttl)
        .end()
}

/// Prints a response in the format that the user has chosen.
pub fn show(session: &mut Session<'_>, response: &KeysResponse) -> CommandResult {
    let KeysResponse {
        action,
        node,
        before,
        index,
    } = response;
    let before_value = before.as_ref().map(|before| before.value.as_str());
    let out = &mut session.out;
    match &session.global.output[..] {
        "simple" if action == "delete" => writeln!(out, "PrevNode.Value: {}", before_value.unwrap_or_default())?,
        "simple" => writeln!(out, "{}", node.value)?,
        "extended" => {
            writeln!(out, "Key: {}", node.key)?;
            writeln!(out, "Created-Index: {}", node.created_index)?;
            writeln!(out, "Modified-Index: {}", node.modified_index)?;
            if let Some(value) = before_value {
                writeln!(out, "PrevNode.Value: {value}")?;
            }
            writeln!(out, "TTL: {}\nIndex: {index}", node.ttl)?;
            if action != "delete" {
                writeln!(out, "\n{}", node.value)?;
            }
        }
        "json" => {
            let before = before.as_ref().map(json_of);
            let object = Object::default()
                .raw("action", json::text(action))
                .raw("node", json_of(node))
                .raw("prevNode", before.as_deref().unwrap_or("null"));
            writeln!(out, "{}", object.end())?;
        }
        other => writeln!(session.err, "Unsupported output format: {other}")?,
    }
    Ok(session.out.flush()?)
}

impl Get {
    pub async fn run(self, mut session: Session<'_>) -> CommandResult {
        let client = session.client().await?;
        let query = [
            ("quorum", self.quorum.to_string()),
            ("recursive", "false".to_owned()),
            ("sorted", self.sort.to_string()),
        ];
        let path = path(&key_of(&self.key)?, &query);
        let response = send(&client, Method::GET, &path, Body::None).await?;
        if response.node.dir {
            return Err(bad_args(format!("{}: is a directory", response.node.key)));
        }
        show(&mut session, &response)
    }
}

/// Sets a key or a directory.
async fn put(
    client: &Client,
    key: &str,
    query: Vec<(&str, String)>,
    form: Vec<(&str, String)>,
) -> Result<KeysResponse, Error> {
    send(client, Method::PUT, &path(key, &query), Body::Form(encoded(&form))).await
}

/// The field of a TTL, if there is one.
fn ttl(seconds: i64) -> Option<(&'static str, String)> {
    (seconds > 0).then(|| ("ttl", seconds.to_string()))
}

/// The form that sets a value, which follows the key in `words` or is in standard input.
fn value_form(words: &[OsString], ttl_secs: i64) -> Result<Vec<(&'static str, String)>, Failure> {
    let value = ("value", value_or_input(words)?);
    Ok(ttl(ttl_secs).into_iter().chain([value]).collect())
}

impl Set {
    pub async fn run(self, mut session: Session<'_>) -> CommandResult {
        let client = session.client().await?;
        let key = key_of(&self.words)?;
        let form = value_form(&self.words, self.ttl)?;
        let index = (self.swap_with_index > 0).then(|| ("prevIndex", self.swap_with_index.to_string()));
        let before = (!self.swap_with_value.is_empty()).then_some(("prevValue", self.swap_with_value));
        let query = index.into_iter().chain(before).collect();
        show(&mut session, &put(&client, &key, query, form).await?)
    }
}

impl Mk {
    pub async fn run(self, mut session: Session<'_>) -> CommandResult {
        let client = session.client().await?;
        let key = key_of(&self.words)?;
        let form = value_form(&self.words, self.ttl)?;
        let response = if self.in_order {
            send(&client, Method::POST, &path(&key, &[]), Body::Form(encoded(&form))).await?
        } else {
            put(&client, &key, vec![("prevExist", "false".to_owned())], form).await?
        };
        show(&mut session, &response)
    }
}

impl Update {
    pub async fn run(self, mut session: Session<'_>) -> CommandResult {
        let client = session.client().await?;
        let key = key_of(&self.words)?;
        let form = value_form(&self.words, self.ttl)?;
        let query = vec![("prevExist", "true".to_owned())];
        show(&mut session, &put(&client, &key, query, form).await?)
    }
}

impl Directory {
    /// `exists`: whether the directory must exist already, or must not.
    pub async fn run(self, exists: Option<bool>, mut session: Session<'_>) -> CommandResult {
        let client = session.client().await?;
        let key = key_of(&self.key)?;
        let exists = exists.map(|exists| ("prevExist", exists.to_string()));
        let query = [("dir", "true".to_owned())].into_iter().chain(exists).collect();
        let response = put(&client, &key, query, ttl(self.ttl).into_iter().collect()).await?;
        match &session.global.output[..] {
            "simple" => Ok(()),
            _ => show(&mut session, &response),
        }
    }
}

impl Ls {
    pub async fn run(self, mut session: Session<'_>) -> CommandResult {
        let client = session.client().await?;
        let key = if self.key.is_empty() {
            "/".to_owned()
        } else {
            key_of(&self.key)?
        };
        let query = [
            ("quorum", self.quorum.to_string()),
            ("recursive", self.recursive.to_string()),
            ("sorted", self.sort.to_string()),
        ];
        let response = send(&client, Method::GET, &path(&key, &query), Body::None).await?;
        if session.global.output != "simple" {
            return show(&mut session, &response);
        }
        let mut lines = String::new();
        if !response.node.dir {
            lines += &format!("{}\n", response.node.key);
        }
        self.list(response.node.nodes.as_deref().unwrap_or_default(), &mut lines);
        Ok(session.out.write_all(lines.as_bytes())?)
    }

    fn list(&self, nodes: &[Node], lines: &mut String) {
        for node in nodes {
            let slash = if node.dir && self.slash { "/" } else { "" };
            *lines += &format!("{}{slash}\n", node.key);
            self.list(node.nodes.as_deref().unwrap_or_default(), lines);
        }
    }
}

async fn delete(mut session: Session<'_>, key: &[OsString], query: Vec<(&str, String)>) -> CommandResult {
    let client = session.client().await?;
    let path = path(&key_of(key)?, &query);
    let response = send(&client, Method::DELETE, &path, Body::None).await?;
    if response.node.dir && session.global.output == "simple" {
        Ok(())
    } else {
        show(&mut session, &response)
    }
}

impl Rm {
    pub async fn run(self, session: Session<'_>) -> CommandResult {
        let flag = |name, is_set: bool| is_set.then(|| (name, "true".to_owned()));
        let index = (self.with_index > 0).then(|| ("prevIndex", self.with_index.to_string()));
        let before = (!self.with_value.is_empty()).then_some(("prevValue", self.with_value));
        let query = [flag("dir", self.dir), index, before, flag("recursive", self.recursive)];
        delete(session, &self.key, query.into_iter().flatten().collect()).await
    }
}

impl Rmdir {
    pub async fn run(self, session: Session<'_>) -> CommandResult {
        delete(session, &self.key, vec![("dir", "true".to_owned())]).await
    }
}
