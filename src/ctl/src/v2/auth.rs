//! `user`, `role` and `auth`: the users of the v2 API, which has its own.

use std::ffi::OsString;

use clap::{Args, Subcommand};
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Session, bad_args, text};
use crate::common::{CommandResult, Failure, prompt_password};
use quorate_client::v2::keys::escaped;
use quorate_client::v2::{Body, Client, read};

#[derive(Debug, Subcommand)]
pub enum User {
    /// Add a user
    Add {
        #[arg(value_name = "NAME or NAME:PASSWORD")]
        name: Vec<OsString>,
    },
    /// Show the roles of a user
    Get { name: Vec<OsString> },
    /// List the users
    List { words: Vec<OsString> },
    /// Remove a user
    Remove { name: Vec<OsString> },
    /// Give a user roles
    Grant(Roles),
    /// Take roles from a user
    Revoke(Roles),
    /// Change a password
    Passwd { name: Vec<OsString> },
}

#[derive(Debug, Args)]
pub struct Roles {
    name: Vec<OsString>,
    /// The roles, separated by commas
    #[arg(long, value_delimiter = ',')]
    roles: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub enum Role {
    /// Add a role
    Add { name: Vec<OsString> },
    /// Show what a role may do
    Get { name: Vec<OsString> },
    /// List the roles
    List { words: Vec<OsString> },
    /// Remove a role
    Remove { name: Vec<OsString> },
    /// Let a role read or write a path
    Grant(PermissionFlags),
    /// Take this back
    Revoke(PermissionFlags),
}

#[derive(Debug, Args)]
pub struct PermissionFlags {
    name: Vec<OsString>,
    /// The path. A star at its end stands for all that follows
    #[arg(long, default_value = "")]
    path: String,
    #[arg(long)]
    read: bool,
    #[arg(long)]
    write: bool,
    #[arg(long, alias = "rw")]
    readwrite: bool,
}

#[derive(Debug, Subcommand)]
pub enum Auth {
    /// From now on users have to log in
    Enable { words: Vec<OsString> },
    /// From now on users do not have to log in
    Disable { words: Vec<OsString> },
}

fn one(words: &[OsString], what: &str) -> Result<String, Failure> {
    match words {
        [name] => text(name),
        _ => Err(bad_args(what)),
    }
}

fn user_name(words: &[OsString]) -> Result<String, Failure> {
    one(words, "Please provide a username")
}

fn none(words: &[OsString]) -> CommandResult {
    match words {
        [] => Ok(()),
        _ => Err(bad_args("No arguments accepted")),
    }
}

/// `kind`: `users` or `roles`.
fn path(kind: &str, name: &str) -> String {
    format!("/v2/auth/{kind}/{}", escaped(name))
}

async fn send(client: &Client, method: Method, path: &str, body: Option<Value>) -> Result<Value, Failure> {
    let body = body.map_or(Body::None, Body::Json);
    let response = client.send(method, path, body).await.map_err(Failure::plain)?;
    if response.body().is_empty() {
        Ok(Value::Null)
    } else {
        read(&response).map_err(Failure::plain)
    }
}

/// Prints the field `name` of each item in the list `kind`. Older servers list only the names.
async fn list(mut session: Session<'_>, words: &[OsString], kind: &str, name: &str) -> CommandResult {
    none(words)?;
    let client = session.client().await?;
    let response = send(&client, Method::GET, &format!("/v2/auth/{kind}"), None).await?;
    for item in response[kind].as_array().into_iter().flatten() {
        let item = item.as_str().or(item[name].as_str());
        writeln!(session.out, "{}", item.unwrap_or_default())?;
    }
    Ok(())
}

fn new_password() -> Result<String, Failure> {
    let typed = prompt_password("New password: ");
    typed.map_err(|failure| bad_args(format!("Error reading password: {}", failure.text)))
}

impl User {
    pub async fn run(self, mut session: Session<'_>) -> CommandResult {
        match self {
            Self::List { words } => list(session, &words, "users", "user").await,
            Self::Add { name } => {
                let given = user_name(&name)?;
                let client = session.client().await?;
                let (name, password) = match given.split_once(':') {
                    Some((name, password)) => (name.to_owned(), password.to_owned()),
                    None => (given, new_password()?),
                };
                let user = json!({ "user": name, "password": password });
                send(&client, Method::PUT, &path("users", &name), Some(user)).await?;
                Ok(writeln!(session.out, "User {name} created")?)
            }
            Self::Get { name } => {
                let name = user_name(&name)?;
                let client = session.client().await?;
                let user = send(&client, Method::GET, &path("users", &name), None).await?;
                let roles = user["roles"].as_array().into_iter().flatten();
                let roles = roles.map(|role| role.as_str().or(role["role"].as_str()).unwrap_or_default());
                let roles: String = roles.map(|role| format!(" {role}")).collect();
                Ok(writeln!(session.out, "User: {name}\nRoles: {roles}")?)
            }
            Self::Remove { name } => {
                let name = user_name(&name)?;
                let client = session.client().await?;
                send(&client, Method::DELETE, &path("users", &name), None).await?;
                Ok(writeln!(session.out, "User {name} removed")?)
            }
            Self::Passwd { name } => {
                let name = user_name(&name)?;
                let client = session.client().await?;
                let user = json!({ "user": name, "password": new_password()? });
                send(&client, Method::PUT, &path("users", &name), Some(user)).await?;
                Ok(writeln!(session.out, "Password updated")?)
            }
            Self::Grant(roles) => roles.change("grant", session).await,
            Self::Revoke(roles) => roles.change("revoke", session).await,
        }
    }
}

impl Roles {
    async fn change(self, action: &str, mut session: Session<'_>) -> CommandResult {
        if self.roles.is_empty() {
            return Err(bad_args("No roles specified; please use `--roles`"));
        }
        let name = user_name(&self.name)?;
        let client = session.client().await?;
        let user = json!({ "user": name, action: self.roles });
        send(&client, Method::PUT, &path("users", &name), Some(user)).await?;
        Ok(writeln!(session.out, "User {name} updated")?)
    }
}

/// The permissions of a role, as the server describes them.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Permissions {
    kv: Keys,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Keys {
    read: Option<Vec<String>>,
    write: Option<Vec<String>>,
}

impl Role {
    pub async fn run(self, mut session: Session<'_>) -> CommandResult {
        let role_name = |words: &[OsString]| one(words, "Please provide a role name");
        match self {
            Self::List { words } => list(session, &words, "roles", "role").await,
            Self::Add { name } => {
                let name = role_name(&name)?;
                let client = session.client().await?;
                if send(&client, Method::GET, &path("roles", &name), None).await.is_ok() {
                    return Err(bad_args(format!("Role {name} already exists")));
                }
                let role = json!({ "role": name, "permissions": { "kv": { "read": [], "write": [] } } });
                send(&client, Method::PUT, &path("roles", &name), Some(role)).await?;
                Ok(writeln!(session.out, "Role {name} created")?)
            }
            Self::Get { name } => {
                let name = role_name(&name)?;
                let client = session.client().await?;
                let mut role = send(&client, Method::GET, &path("roles", &name), None).await?;
                let permissions = serde_json::from_value(role["permissions"].take());
                let Permissions { kv } = permissions.map_err(|error| bad_args(error.to_string()))?;
                let lines = |paths: Option<Vec<String>>| -> String {
                    let paths = paths.unwrap_or_default();
                    paths.iter().map(|path| format!("\t{path}\n")).collect()
                };
                let read = lines(kv.read);
                let write = lines(kv.write);
                Ok(write!(session.out, "Role: {name}\nKV Read:\n{read}KV Write:\n{write}")?)
            }
            Self::Remove { name } => {
                let name = role_name(&name)?;
                let client = session.client().await?;
                send(&client, Method::DELETE, &path("roles", &name), None).await?;
                Ok(writeln!(session.out, "Role {name} removed")?)
            }
            Self::Grant(permissions) => permissions.change("grant", session).await,
            Self::Revoke(permissions) => permissions.change("revoke", session).await,
        }
    }
}

/// The path with one slash at its beginning, and none too many.
fn canonical(path: &str) -> String {
    let slash = if path.len() > 1 && path.ends_with('/') { "/" } else { "" };
    let segments: Vec<_> = path.split('/').filter(|segment| !segment.is_empty()).collect();
    format!("/{}{slash}", segments.join("/"))
}

impl PermissionFlags {
    async fn change(self, action: &str, mut session: Session<'_>) -> CommandResult {
        if self.path.is_empty() {
            return Err(bad_args("No path specified; please use `--path`"));
        }
        let wanted = canonical(&self.path);
        if wanted != self.path {
            return Err(bad_args(format!("Not canonical path; please use `--path={wanted}`")));
        }
        let flags = [self.read, self.write, self.readwrite];
        if flags.into_iter().filter(|is_set| *is_set).count() != 1 {
            return Err(bad_args("Please specify exactly one of --read, --write or --readwrite"));
        }
        let name = one(&self.name, "Please provide a role name")?;
        let client = session.client().await?;
        let paths = |is_meant: bool| if is_meant { vec![&self.path] } else { Vec::new() };
        let permissions = json!({
            "kv": { "read": paths(self.read || self.readwrite), "write": paths(self.write || self.readwrite) }
        });
        let role = json!({ "role": name, action: permissions });
        send(&client, Method::PUT, &path("roles", &name), Some(role)).await?;
        Ok(writeln!(session.out, "Role {name} updated")?)
    }
}

impl Auth {
    pub async fn run(self, mut session: Session<'_>) -> CommandResult {
        let (words, method, done) = match &self {
            Self::Enable { words } => (words, Method::PUT, "Enabled"),
            Self::Disable { words } => (words, Method::DELETE, "Disabled"),
        };
        none(words)?;
        let client = session.client().await?;
        send(&client, method, "/v2/auth/enable", None).await?;
        Ok(writeln!(session.out, "Authentication {done}")?)
    }
}
