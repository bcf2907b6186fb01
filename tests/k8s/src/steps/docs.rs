//! Runs the commands of the documentation as they are written.

use crate::controller::Replaced;
use crate::kubectl::attempt;
use crate::release::Release;
use crate::settings::Settings;

/// The test cluster has no registry and its images exist already, so `docker push` names one of them on each node.
const PRELUDE: &str = r#"
set -euo pipefail
cd "$1"
export HELM_NAMESPACE=$2
declare -A built
kubectl() { command kubectl ${HELM_NAMESPACE:+--namespace "$HELM_NAMESPACE"} "$@"; }
docker() {
  case "$*" in
    "build --target controller -t "*" .") built[$5]=localhost/quorate-controller:test ;;
    "build -t "*" .") built[$3]=localhost/quorate:test ;;
    "push "*)
      for socket in "$QUORATE_BED_DIR"/node?/containerd.sock; do
        ctr --address "$socket" --namespace k8s.io images tag --force "${built[$2]}" "$2"
      done ;;
    *) echo "unexpected command: docker $*" >&2; exit 1 ;;
  esac
}
"#;

/// Runs commands in the root of the working tree, and returns their output. `namespace` is the current one, unless
/// empty.
pub fn shell(settings: &Settings, namespace: &str, commands: &str) -> String {
    let root = settings.charts.parent().unwrap().to_str().unwrap();
    let script = format!("{PRELUDE}{commands}");
    attempt("bash", &["-c", &script, "bash", root, namespace], "").unwrap_or_else(|error| panic!("{error}"))
}

/// The first code block in this language after the heading of a chart's page.
pub fn block(settings: &Settings, chart: &str, heading: &str, language: &str) -> String {
    let page = std::fs::read_to_string(settings.charts.join(chart).join("README.md")).unwrap();
    let (_, section) = page.split_once(heading).unwrap();
    let (_, rest) = section.split_once(&format!("```{language}\n")).unwrap();
    rest.split_once("```").unwrap().0.to_owned()
}

/// Each page gets a registry of its own, so that it can't use the images of another.
fn first_commands(settings: &Settings, chart: &str, registry: &str) -> String {
    block(settings, chart, "# ", "sh").replace("REGISTRY", &format!("localhost/{registry}"))
}

const AWAIT_OBJECT: &str = "kubectl wait quoratecluster/kv --for=condition=Available --timeout=90s";
const DELETE_OBJECT: &str = "kubectl delete quoratecluster/kv --cascade=foreground; kubectl delete pvc --all";

pub fn readme(settings: &Settings) -> String {
    let _replaced = Replaced::begin();
    let waits = |notes: &str| {
        notes
            .lines()
            .find(|line| line.contains("kubectl wait"))
            .unwrap()
            .to_owned()
    };
    let release = Release::empty_namespace(settings, "readme", "statefulset");
    let notes = shell(settings, "readme", &first_commands(settings, "quorate", "chart"));
    shell(settings, "", &waits(&notes));
    release.put("greeting", "hello");
    drop(release);

    let notes = shell(settings, "", &first_commands(settings, "quorate-operator", "operator"));
    let example = &notes[notes.find("kubectl apply").unwrap()..];
    shell(
        settings,
        "",
        &[&waits(&notes), example, AWAIT_OBJECT, DELETE_OBJECT].join("\n"),
    );

    let release = Release::empty_namespace(settings, "readme-object", "quoratecluster");
    let example = block(settings, "quorate-operator", "# ", "yaml");
    attempt(
        "kubectl",
        &["--namespace", &release.namespace, "apply", "-f", "-"],
        &example,
    )
    .unwrap();
    release.wait_reason("quorateuser/shop", "Created");
    release.kubectl(&["delete", "quorateuser/shop"]);
    "a release and two QuorateClusters served".to_owned()
}

pub fn plain(settings: &Settings) -> String {
    let _replaced = Replaced::begin();
    let commands = first_commands(settings, "quorate-operator", "plain");
    let pushes: Vec<_> = commands.lines().filter(|line| line.starts_with("docker")).collect();
    let apply = r#"
        cp -r deploy "$QUORATE_BED_DIR" && cd "$QUORATE_BED_DIR/deploy"
        sed -i 's|newName: |&localhost/plain/|' */kustomization.yaml
        sed -i 's|--image=|&localhost/plain/|' operator/operator.yaml
        # The first run keeps the definitions.
        trap 'kubectl delete -k operator; kubectl delete -k crds || { sleep 5; kubectl delete --ignore-not-found -k crds; }' EXIT
        kubectl apply --server-side -k crds
        kubectl apply --server-side -k operator
        kubectl wait crd/quorateclusters.quorate.io --for=condition=Established
        kubectl apply -f samples/small.yaml"#;
    let cluster = "
        kubectl apply --server-side -k cluster
        kubectl wait statefulset/kv --for=jsonpath='{.status.readyReplicas}'=3 --timeout=90s
        kubectl delete -k cluster
        kubectl delete pvc,secret -l app.kubernetes.io/instance=kv";
    shell(
        settings,
        "",
        &[&pushes.join("\n"), apply, AWAIT_OBJECT, DELETE_OBJECT, cluster].join("\n"),
    );
    "the controller, a sample and the cluster served".to_owned()
}
