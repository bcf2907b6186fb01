//! `kubectl quorate report`: one text with all that is known about a cluster. A part that can't be read shows its
//! error.

use std::io::Write;

use anyhow::Result;
use serde_json::Value;

use super::kubectl::Kubectl;
use super::tasks;
use crate::common::print;

pub fn write(kubectl: &Kubectl, cluster: &str, out: &mut impl Write) -> Result<()> {
    let mut section = |title: &str, text: Result<String>| {
        let text = text.unwrap_or_else(|error| format!("not available: {error:#}"));
        print(out, &format!("=== {title}\n{}\n\n", text.trim_end()))
    };
    let run = |arguments: &[&str]| kubectl.output(arguments, "");
    let shown = |mut object: Value| {
        redact(&mut object);
        format!("{object:#}")
    };
    let selector = format!("--selector=app.kubernetes.io/instance={cluster}");
    section("versions", run(&["version"]))?;
    section("quoratecluster", kubectl.get(&["quoratecluster", cluster]).map(shown))?;
    for (kind, object) in tasks::of_cluster(kubectl, cluster) {
        section(kind, Ok(shown(object)))?;
    }
    let kinds = "statefulsets,pods,persistentvolumeclaims,services,poddisruptionbudgets,jobs";
    section("objects", kubectl.get(&[kinds, &selector]).map(shown))?;
    section(
        "binding",
        kubectl.get(&["configmap", &format!("{cluster}-cluster")]).map(shown),
    )?;
    section(
        "events",
        run(&["get", "events", "--sort-by=.metadata.creationTimestamp"]),
    )?;
    for pod in kubectl.members(cluster).unwrap_or_default() {
        let member = [pod.as_str(), "--container=quorate"];
        let status = [&["exec"], &member[..], &["--", "quoratectl", "status"]].concat();
        section(&format!("status of {pod}"), run(&status))?;
        let logs = [&["logs", "--tail=500"], &member[..]].concat();
        section(&format!("log of {pod}"), run(&logs))?;
        section(
            &format!("previous log of {pod}"),
            run(&[&logs[..], &["--previous"]].concat()),
        )?;
    }
    Ok(())
}

/// Removes the values of environment variables, because users put passwords there.
fn redact(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(redact),
        Value::Object(fields) => {
            fields.remove("kubectl.kubernetes.io/last-applied-configuration");
            for variable in fields
                .get_mut("env")
                .and_then(Value::as_array_mut)
                .into_iter()
                .flatten()
            {
                if let Some(value) = variable.get_mut("value") {
                    *value = "(hidden)".into();
                }
            }
            fields.values_mut().for_each(redact);
        }
        _ => {}
    }
}
