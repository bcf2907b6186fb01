//! Refuses restored data whose users would lock the controller out. The pod has the controller's credentials as its
//! defaults, unless an earlier release has created it.

use anyhow::{Result, ensure};
use clap::Parser;
use quorate_datadir::Staging;
use quorate_import::Cluster;

use crate::common::{Dialect, GlobalFlags, runtime};
use crate::source_flags::SourceFlags;
use quorate_import::logins::{certificate_name, is_root_at, v3_requires_logins};

#[derive(Parser)]
#[command(no_binary_name = true)]
struct Source {
    #[command(flatten)]
    flags: SourceFlags,
}

fn controller_credentials() -> Result<Option<GlobalFlags>> {
    let mut flags = GlobalFlags::default();
    flags.fill(Dialect::Quoratectl)?;
    Ok(flags.endpoints.is_some().then_some(flags))
}

/// A controller with a password restores `--without-auth`, so only a certificate can be among the users.
pub fn of_staged(staging: &Staging) -> Result<()> {
    let Some(controller) = controller_credentials()? else {
        return Ok(());
    };
    if let Some(administrators) = staging.administrators()? {
        let is_root = certificate_name(&controller)?.is_some_and(|name| administrators.contains(&name));
        ensure!(is_root, refusal(&controller)?);
    }
    Ok(())
}

/// Asks the source of an import, because a later refusal would leave it fenced.
pub fn of_source(command: &[String]) -> Result<()> {
    let Some(controller) = controller_credentials()? else {
        return Ok(());
    };
    let source = Source::try_parse_from(command.iter().filter(|word| word.starts_with("--from")))?;
    let mut settings = source.flags.settings(&controller).unwrap_or_default();
    settings.dial_timeout = Some("20s".to_owned());
    runtime()?.block_on(async {
        let client = settings.patient_client("old").await?;
        let has_access = !v3_requires_logins(&client).await? || is_root_at(&client, &controller, true).await?;
        ensure!(has_access, refusal(&controller)?);
        Ok(())
    })
}

fn refusal(controller: &GlobalFlags) -> Result<String> {
    let remedy = match (certificate_name(controller)?, &controller.password) {
        (Some(name), _) => format!("they have no user {name} with the role root, whom its certificate names"),
        (None, Some(_)) => "give clients.rootPassword the password that root has in the old cluster".to_owned(),
        (None, None) => "set clients.rootPassword of the cluster first".to_owned(),
    };
    Ok(format!(
        "these data require logins, and the controller could not log in: {remedy}"
    ))
}
