//! The first commands of the documentation, run by a shell as they are written. `tests/k8s` also starts their pods.

use std::process::Command;

use quorate_kit::tools::{self, require};

use crate::apiserver::Server;
use crate::helm::{self, OPERATOR, QUORATE};
use crate::operator;

/// Helm only renders, and the other programs print what they would send.
const PRELUDE: &str = r##"
docker() { echo "# docker $*"; }
helm() { shift; command "$HELM" template "$@"; }
kubectl() { cat; }
"##;

/// `None` without Helm.
fn shell(commands: &str) -> Option<String> {
    let mut bash = Command::new("bash");
    bash.args(["-ec", &format!("{PRELUDE}{commands}")])
        .current_dir(helm::ROOT);
    let done = bash.env("HELM", require(tools::HELM)?).output().unwrap();
    assert!(
        done.status.success() && done.stderr.is_empty(),
        "{commands}: {}",
        String::from_utf8_lossy(&done.stderr)
    );
    Some(String::from_utf8(done.stdout).unwrap())
}

#[test]
fn each_page_pushes_the_images_that_its_chart_pulls() {
    for chart in [QUORATE, OPERATOR] {
        let page = chart.read("README.md");
        let commands = page.split("```").nth(1).unwrap().strip_prefix("sh").unwrap();
        let Some(output) = shell(commands) else { return };
        let lines = output.lines().filter(|line| !line.starts_with('#'));
        let images: Vec<_> = lines
            .filter_map(|line| Some(line[line.find("REGISTRY/")?..].trim_end_matches('"')))
            .collect();
        assert!(!images.is_empty(), "{chart:?}");
        for image in images {
            assert!(
                output.contains(&format!("-t {image} .\n# docker push {image}\n")),
                "{image} is missing in {commands}"
            );
        }
    }
}

/// The server knows the definition of `QuorateCluster` already.
pub fn the_example_in_the_notes_is_valid(server: &Server) {
    let values = ["crds.enabled=false", r#"watchNamespaces=["prod"]"#];
    server.helm("install", "notes", &OPERATOR.path(), &values).unwrap();
    let notes = server.notes("notes");
    let mut object = helm::objects(&shell(&notes[notes.find("kubectl apply").unwrap()..]).unwrap()).remove(0);
    object.0["metadata"]["name"] = "notes".into();
    server.create(operator::CLUSTERS, &object).unwrap();
}
