//! Where the tests find the charts and the test cluster. `tests/k8s/run` sets these variables.

use std::path::PathBuf;
use std::process::Command;

#[derive(Clone, Debug)]
pub struct Settings {
    /// The directory of the test cluster, with its logs and the files of its nodes.
    pub dir: PathBuf,
    /// The directory of the charts.
    pub charts: PathBuf,
    /// The directory of the charts of the previous release.
    pub previous_charts: PathBuf,
    pub quoratectl: PathBuf,
    /// The directory of the scripts that control the test cluster.
    pub scripts: PathBuf,
}

impl Settings {
    pub fn from_environment() -> Self {
        Self {
            dir: variable("QUORATE_BED_DIR"),
            charts: variable("QUORATE_CHARTS"),
            previous_charts: variable("QUORATE_PREVIOUS_CHARTS"),
            quoratectl: variable("QUORATE_BED_CTL"),
            scripts: variable("QUORATE_BED_SCRIPTS"),
        }
    }

    /// The same settings with the charts of the previous release.
    pub fn previous(&self) -> Self {
        Self {
            charts: self.previous_charts.clone(),
            ..self.clone()
        }
    }

    /// Pulls the plug of a Kubernetes node (`off`), or starts it again (`on`).
    pub fn power(&self, state: &str, node: &str) {
        let number = node.trim_start_matches("node");
        let done = Command::new(self.scripts.join("power"))
            .args([state, number])
            .status()
            .unwrap();
        assert!(done.success(), "power {state} {node}: {done}");
    }
}

fn variable(name: &str) -> PathBuf {
    let value = std::env::var_os(name);
    value
        .unwrap_or_else(|| panic!("{name} is not set: start the steps with tests/k8s/run"))
        .into()
}
