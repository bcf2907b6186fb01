//! Alerts and dashboards use only metrics that the programs have, alerts fire when they should, and the runbook has them
//! all. `tests/e2e/monitoring.rs` runs both in a real Prometheus.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use quorate_kit::tools::{program, require};
use serde_json::{Value, json};

use crate::helm::{Chart, OPERATOR, Object, QUORATE, ROOT, only};

/// The names of metrics in an expression of Prometheus.
fn metrics(expression: &str) -> impl Iterator<Item = &str> {
    let words = expression.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let prefixes = ["etcd_", "quorate_", "process_"];
    words
        .filter(move |word| prefixes.iter().any(|prefix| word.starts_with(prefix)))
        .map(|word| word.trim_end_matches("_bucket").trim_end_matches("_count"))
}

/// The text of all sources of the programs.
fn sources(directory: &Path) -> String {
    let entries = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let texts = entries.map(|path| match path.extension() {
        _ if path.is_dir() => sources(&path),
        Some(end) if end == "rs" => std::fs::read_to_string(&path).unwrap(),
        _ => String::new(),
    });
    texts.collect()
}

fn alerts(chart: Chart) -> Option<Vec<Object>> {
    let all = chart.rendered(&["alerts.enabled=true"])?;
    let groups = only(&all, "PrometheusRule")
        .at("/spec/groups")
        .as_array()
        .unwrap()
        .clone();
    let rules = groups
        .into_iter()
        .flat_map(|group| group["rules"].as_array().unwrap().clone());
    Some(rules.map(Object).collect())
}

#[test]
fn metrics_of_alerts_and_dashboard_exist() {
    let sources = sources(&Path::new(ROOT).join("src"));
    let mut expressions = Vec::new();
    for chart in [QUORATE, OPERATOR] {
        let dashboard = dashboard(chart);
        let panels = dashboard["panels"].as_array().unwrap().iter();
        let targets = panels.filter_map(|panel| panel["targets"].as_array()).flatten();
        expressions.extend(targets.map(|target| target["expr"].as_str().unwrap().to_owned()));
        let Some(rules) = alerts(chart) else { return };
        expressions.extend(rules.iter().map(|rule| rule.text("/expr").to_owned()));
    }
    let used: BTreeSet<&str> = expressions.iter().flat_map(|expression| metrics(expression)).collect();
    assert!(used.len() > 10, "{used:?}");
    let unknown: Vec<_> = used
        .into_iter()
        .filter(|name| !sources.contains(&format!("\"{name}\"")))
        .collect();
    assert_eq!(unknown, Vec::<&str>::new());
}

fn dashboard(chart: Chart) -> Value {
    serde_json::from_str(&chart.read("files/dashboard.json")).unwrap()
}

#[test]
fn the_dashboards_are_those_of_their_source() {
    let Some(python) = require(program("python3")) else {
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    let mut write = Command::new(python);
    write.arg("-B").arg(format!("{ROOT}/deploy/dashboards/write.py"));
    assert!(write.arg(dir.path()).status().unwrap().success());
    for chart in [QUORATE, OPERATOR] {
        let written = std::fs::read_to_string(dir.path().join(chart.0).join("files/dashboard.json")).unwrap();
        assert!(
            written == chart.read("files/dashboard.json"),
            "run deploy/dashboards/write.py"
        );
    }
}

#[test]
fn the_dashboard_of_a_release_opens_on_that_release() {
    let of_cluster = [("job", "prod/kv"), ("namespace", "prod"), ("cluster", "kv")];
    for (chart, expected) in [(QUORATE, &of_cluster[..]), (OPERATOR, &of_cluster[..1])] {
        let Some(all) = chart.rendered(&["dashboard.enabled=true"]) else {
            return;
        };
        let map = only(&all, "ConfigMap/kv-dashboard");
        assert_eq!(map.text("/metadata/labels/grafana_dashboard"), "1");
        let text = map.at("/data").as_object().unwrap().values().next().unwrap();
        let copy: Value = serde_json::from_str(text.as_str().unwrap()).unwrap();
        let variables = copy["templating"]["list"].as_array().unwrap().iter();
        let chosen: Vec<_> = variables
            .filter_map(|variable| Some((variable["name"].as_str()?, variable["current"]["value"].as_str()?)))
            .filter(|(_, value)| !["$__all", "default"].contains(value))
            .collect();
        assert_eq!(chosen, expected);
        // Grafana refuses a longer one.
        assert!(copy["uid"].as_str().unwrap().len() <= 40);
        assert_ne!(copy["uid"], dashboard(chart)["uid"]);
    }
}

#[test]
fn alerts_link_to_a_published_runbook() {
    let values = [
        "alerts.enabled=true",
        r#"alerts.runbookUrl="https://wiki.example/a?b=c&d""#,
    ];
    for chart in [QUORATE, OPERATOR] {
        let Some(all) = chart.rendered(&values) else { return };
        let link = only(&all, "PrometheusRule").text("/spec/groups/0/rules/0/annotations/runbook_url");
        assert!(link.starts_with("https://wiki.example/a?b=c&d#quorate"), "{link}");
    }
}

fn plain_alerts(file: &str) -> Vec<Object> {
    let plain = crate::helm::objects(file).remove(0);
    let groups = plain.at("/groups").as_array().unwrap().iter();
    let rules = groups.flat_map(|group| group["rules"].as_array().unwrap().clone());
    rules.map(Object).collect()
}

/// The alerts of both charts, those for `quoratectl backup run`, and the plain ones that the chart lacks.
fn all_alerts() -> Option<Vec<Object>> {
    let of_chart = alerts(QUORATE)?;
    let mut plain = plain_alerts(include_str!("../../deploy/quorate.rules.yml"));
    plain.retain(|rule| of_chart.iter().all(|other| other.at("/alert") != rule.at("/alert")));
    let of_backup = plain_alerts(include_str!("../../deploy/backup.rules.yml"));
    Some([of_chart, alerts(OPERATOR)?, plain, of_backup].concat())
}

/// Each line of `alerts.tsv` names an alert, says how many instances of it fire after 20 minutes, and gives the series.
#[test]
fn alerts_fire_when_they_should() {
    let (Some(rules), Some(promtool)) = (all_alerts(), require(program("promtool"))) else {
        return;
    };
    let cases = include_str!("alerts.tsv")
        .lines()
        .filter(|line| !line.starts_with('#'))
        .map(|line| line.split('\t').collect::<Vec<_>>());
    let cases: Vec<_> = cases.collect();
    for rule in &rules {
        let counts = cases
            .iter()
            .filter(|case| case[0] == rule.text("/alert"))
            .map(|case| case[1] == "0");
        assert_eq!(
            counts.collect::<BTreeSet<_>>().len(),
            2,
            "{} needs a case that fires and a quiet one",
            rule.text("/alert")
        );
    }
    let test = |case: &Vec<&str>| {
        let series = case[2..].iter().map(|series| {
            let (series, values) = series.split_once(" = ").unwrap();
            json!({ "series": series.replace("POD", r#"namespace="prod",pod="kv-0""#), "values": values })
        });
        let expression = format!(
            r#"count(ALERTS{{alertname="{}",alertstate="firing"}}) or vector(0)"#,
            case[0]
        );
        let expected = json!([{ "labels": "{}", "value": case[1].parse::<u32>().unwrap() }]);
        json!({
            "interval": "1m",
            "input_series": series.collect::<Vec<_>>(),
            "promql_expr_test": [{ "expr": expression, "eval_time": "20m", "exp_samples": expected }],
        })
    };
    let dir = tempfile::tempdir().unwrap();
    let rules: Vec<_> = rules.into_iter().map(|rule| rule.0).collect();
    let tests = json!({ "rule_files": ["rules.json"], "tests": cases.iter().map(test).collect::<Vec<_>>() });
    for (file, content) in [
        ("rules.json", json!({ "groups": [{ "name": "all", "rules": rules }] })),
        ("tests.json", tests),
    ] {
        std::fs::write(dir.path().join(file), content.to_string()).unwrap();
    }
    let done = Command::new(promtool)
        .args(["test", "rules", "tests.json"])
        .current_dir(&dir)
        .output()
        .unwrap();
    assert!(
        done.status.success(),
        "{}",
        String::from_utf8_lossy(&[done.stdout, done.stderr].concat())
    );
}

#[test]
fn the_runbook_has_each_alert() {
    let Some(rules) = all_alerts() else { return };
    let read = |page: &str| std::fs::read_to_string(Path::new(ROOT).join("docs").join(page)).unwrap();
    let runbook = read("runbook.md");
    let listed = read("operate/monitoring.md");
    for rule in &rules {
        let alert = rule.text("/alert");
        let link = format!("docs/runbook.md#{}", alert.to_lowercase());
        assert_eq!(rule.text("/annotations/runbook_url"), link);
        assert!(runbook.contains(&format!("\n### {alert}\n")), "{alert}");
        assert!(listed.contains(&format!("`{alert}`")), "{alert}");
    }
}

#[test]
fn each_limit_and_each_warning_has_its_entry_and_its_alert() {
    let Some(rules) = alerts(QUORATE) else { return };
    let runbook = include_str!("../../docs/runbook.md");
    for limit in quorate_types::refusal::Limit::ALL {
        assert!(runbook.contains(&format!("\n| `{}` |", limit.label())), "{limit:?}");
    }
    for warning in quorate_types::warning::Warning::ALL {
        assert!(
            rules.iter().any(|rule| rule.text("/alert") == warning.alert()),
            "{warning:?}"
        );
    }
}
