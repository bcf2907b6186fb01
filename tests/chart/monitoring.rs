//! Alerts and dashboard use only metrics that the programs have.

use std::collections::BTreeSet;
use std::path::Path;

use crate::helm::{Chart, OPERATOR, Object, QUORATE, ROOT, only};

/// The names of metrics in an expression of Prometheus.
fn metrics(expression: &str) -> impl Iterator<Item = &str> {
    let words = expression.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let prefixes = ["etcd_", "quorate_", "process_"];
    words
        .filter(move |word| prefixes.iter().any(|prefix| word.starts_with(prefix)))
        .map(|word| word.trim_end_matches("_bucket"))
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
    let dashboard: serde_json::Value = serde_json::from_str(&QUORATE.read("files/dashboard.json")).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    let targets = panels.iter().flat_map(|panel| panel["targets"].as_array().unwrap());
    let mut expressions: Vec<String> = targets
        .map(|target| target["expr"].as_str().unwrap().to_owned())
        .collect();
    for chart in [QUORATE, OPERATOR] {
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
