//! `quoratectl log-level`.

use anyhow::{Result, ensure};
use quorate_types::proto::etcdserverpb::MemberListRequest;
use quorate_types::proto::inspectpb::LogLevelRequest;
use serde_json::json;

use super::{explain, json_line, with_client};
use crate::common::{GlobalFlags, Output};

/// Show or change the log level of running members
///
/// It concerns the members at --endpoints, until they restart.
#[derive(Debug, clap::Args)]
pub struct LogLevel {
    #[arg(value_parser = ["debug", "info", "warn", "error"])]
    level: Option<String>,
    /// All members of the cluster
    #[arg(long)]
    cluster: bool,
    #[command(flatten)]
    global: GlobalFlags,
}

impl LogLevel {
    pub fn run(mut self, output: &mut Output) -> Result<()> {
        let request = LogLevelRequest {
            level: self.level.unwrap_or_default(),
        };
        with_client(&mut self.global, async |global, client, is_json| {
            let endpoints = if self.cluster || global.all_members {
                let listed = client.send(MemberListRequest::default()).await.map_err(explain)?;
                let members = listed.members.into_iter();
                Vec::from_iter(members.filter_map(|member| member.client_ur_ls.into_iter().next()))
            } else {
                global.listed_endpoints().await?
            };
            let mut failures = Vec::new();
            for endpoint in endpoints {
                let client = global.client_for(vec![endpoint.clone()])?;
                match client.send(request.clone()).await {
                    Ok(now) if is_json => {
                        output.text += &json_line(&json!({ "endpoint": endpoint, "level": now.level }))
                    }
                    Ok(now) => output.line(format_args!("{endpoint}: {}", now.level)),
                    Err(status) => failures.push(format!("{endpoint}: {}", explain(status))),
                }
            }
            ensure!(failures.is_empty(), "{}", failures.join("; "));
            Ok(())
        })
    }
}
