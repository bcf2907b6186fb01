//! Runs `kubectl` with the namespace and the context that the user has named.

use std::io::Write;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

#[derive(Debug, clap::Args)]
pub struct Kubectl {
    /// The namespace of the cluster
    #[arg(short, long, global = true, value_name = "NAME")]
    namespace: Option<String>,
    /// The context of the kubeconfig
    #[arg(long, global = true, value_name = "NAME")]
    context: Option<String>,
    /// The kubeconfig
    #[arg(long, global = true, value_name = "FILE")]
    kubeconfig: Option<String>,
}

impl Kubectl {
    pub fn command(&self) -> Command {
        let mut command = Command::new("kubectl");
        let flags = [
            ("namespace", &self.namespace),
            ("context", &self.context),
            ("kubeconfig", &self.kubeconfig),
        ];
        for (flag, value) in flags {
            command.args(value.iter().map(|value| format!("--{flag}={value}")));
        }
        command
    }

    pub fn output(&self, arguments: &[&str], input: &str) -> Result<String> {
        let mut command = self.command();
        command.args(arguments).stdin(Stdio::piped());
        let started = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut child = started.context("run kubectl")?;
        // If it fails before it reads, its own error says more.
        let _ = child.stdin.take().map(|mut stdin| stdin.write_all(input.as_bytes()));
        let output = child.wait_with_output()?;
        ensure!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    pub fn get(&self, what: &[&str]) -> Result<Value> {
        let text = self.output(&[&["get", "--output=json"], what].concat(), "")?;
        serde_json::from_str(&text).context("read the output of kubectl")
    }

    pub fn list(&self, what: &[&str]) -> Result<Vec<Value>> {
        Ok(serde_json::from_value(self.get(what)?["items"].take())?)
    }

    /// The names of the members' pods.
    pub fn members(&self, cluster: &str) -> Result<Vec<String>> {
        Ok(self.pods(cluster)?.iter().filter_map(name).collect())
    }

    /// The name of a member's pod: a ready one if there is any.
    pub fn ready_member(&self, cluster: &str) -> Result<String> {
        let is_ready = |pod: &&Value| pod["status"]["containerStatuses"][0]["ready"] == true;
        let pods = self.pods(cluster)?;
        let chosen = pods.iter().find(is_ready).or(pods.first());
        chosen.and_then(name).with_context(|| format!("{cluster} has no pods"))
    }

    fn pods(&self, cluster: &str) -> Result<Vec<Value>> {
        self.get(&["statefulset", cluster])?;
        let selector = format!("--selector=app.kubernetes.io/name=quorate,app.kubernetes.io/instance={cluster}");
        self.list(&["pods", &selector])
    }

    /// Runs `quoratectl` in a member's pod, with this terminal. Returns its exit code.
    pub fn quoratectl(&self, cluster: &str, arguments: &[String]) -> Result<u8> {
        let set = format!("statefulset/{cluster}");
        let mut command = self.command();
        command.args([
            "exec",
            "--stdin",
            "--quiet",
            &set,
            "--container=quorate",
            "--",
            "quoratectl",
        ]);
        let status = command.args(arguments).status().context("run kubectl")?;
        Ok(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1))
    }
}

fn name(object: &Value) -> Option<String> {
    object["metadata"]["name"].as_str().map(str::to_owned)
}
