//! Runs Helm, and reads what it renders.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use quorate_kit::tools::{self, require};
use serde_json::Value;

pub const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// A chart of this repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chart(pub &'static str);

pub const QUORATE: Chart = Chart("quorate");
pub const OPERATOR: Chart = Chart("quorate-operator");

impl Chart {
    pub fn path(self) -> PathBuf {
        Path::new(ROOT).join("charts").join(self.0)
    }

    pub fn read(self, file: &str) -> String {
        std::fs::read_to_string(self.path().join(file)).unwrap()
    }

    /// Everything that the chart creates with these values for the release `kv` in the namespace `prod`. `None` without
    /// Helm.
    pub fn rendered(self, values: &[&str]) -> Option<Vec<Object>> {
        rendered(&self.path(), values)
    }

    /// Helm's error for values that the chart must refuse. `None` without Helm.
    pub fn refusal(self, values: &[&str]) -> Option<String> {
        let output = template(&self.path(), values)?;
        assert!(!output.status.success(), "{values:?} was accepted");
        Some(String::from_utf8(output.stderr).unwrap())
    }
}

/// Like [`Chart::rendered`], for a directory or an archive.
pub fn rendered(chart: &Path, values: &[&str]) -> Option<Vec<Object>> {
    let output = template(chart, values)?;
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "{} with {values:?}: {message}",
        chart.display()
    );
    Some(objects(&String::from_utf8(output.stdout).unwrap()))
}

fn template(chart: &Path, values: &[&str]) -> Option<Output> {
    let mut helm = command()?;
    helm.args(["template", "kv", "--namespace=prod"]).arg(chart);
    set(&mut helm, values);
    Some(helm.output().unwrap())
}

/// Adds values in the form `KEY=JSON`.
pub fn set(helm: &mut Command, values: &[&str]) {
    helm.args(values.iter().flat_map(|value| ["--set-json", value]));
}

/// `None` without Helm.
pub fn command() -> Option<Command> {
    require(tools::HELM).map(Command::new)
}

/// An object of Kubernetes.
#[derive(Clone, Debug, PartialEq)]
pub struct Object(pub Value);

/// Reads a file with several documents.
pub fn objects(yaml: &str) -> Vec<Object> {
    let documents: Vec<Value> = serde_saphyr::from_multiple(yaml).unwrap_or_else(|error| panic!("{error}\n{yaml}"));
    documents
        .into_iter()
        .filter(|document| !document.is_null())
        .map(Object)
        .collect()
}

impl Object {
    pub fn kind(&self) -> &str {
        self.text("/kind")
    }

    pub fn name(&self) -> &str {
        self.text("/metadata/name")
    }

    /// The value at a JSON pointer.
    pub fn at(&self, pointer: &str) -> &Value {
        let found = self.0.pointer(pointer);
        found.unwrap_or_else(|| panic!("{pointer} is missing in {:#}", self.0))
    }

    pub fn text(&self, pointer: &str) -> &str {
        self.at(pointer).as_str().unwrap()
    }

    /// The arguments of the first container, as the pod `kv-0` gets them.
    pub fn arguments(&self) -> Vec<String> {
        let template = ["/spec/template", "/spec/jobTemplate/spec/template"];
        let template = template.iter().find_map(|pointer| self.0.pointer(pointer)).unwrap();
        let arguments = template.pointer("/spec/containers/0/args").unwrap().as_array().unwrap();
        let arguments = arguments.iter().map(|argument| argument.as_str().unwrap());
        arguments
            .map(|argument| argument.replace("$(POD_NAME)", "kv-0"))
            .collect()
    }
}

/// The only object of this kind, or the one with this name if there are several: `Service/kv`.
pub fn only<'a>(objects: &'a [Object], wanted: &str) -> &'a Object {
    let (kind, name) = wanted
        .split_once('/')
        .map_or((wanted, None), |(kind, name)| (kind, Some(name)));
    let is_wanted = |object: &&Object| object.kind() == kind && name.is_none_or(|name| object.name() == name);
    let found: Vec<_> = objects.iter().filter(is_wanted).collect();
    match found.as_slice() {
        [found] => found,
        _ => panic!("{} objects are {wanted}", found.len()),
    }
}

/// Leaves out the Job for the claims, which each rendering without a cluster has.
pub fn without_volumes_job(mut objects: Vec<Object>) -> Vec<Object> {
    objects.retain(|object| !object.name().starts_with("kv-volumes"));
    objects
}

pub fn kinds(objects: &[Object]) -> Vec<&str> {
    objects.iter().map(Object::kind).collect()
}

/// Fails if `helm lint` has anything to say.
pub fn lint(chart: Chart) {
    let Some(mut helm) = command() else { return };
    let linted = helm.args(["lint", "--strict"]).arg(chart.path()).output().unwrap();
    assert!(linted.status.success(), "{}", String::from_utf8_lossy(&linted.stdout));
}

/// The values of a chart that its schema does not name.
pub fn unchecked(chart: Chart) -> Vec<String> {
    let values = objects(&chart.read("values.yaml")).remove(0).0;
    let schema: Value = serde_json::from_str(&chart.read("values.schema.json")).unwrap();
    unnamed(&values, &schema, &schema)
}

/// Free-form maps are left out, because Kubernetes checks them.
fn unnamed(values: &Value, schema: &Value, root: &Value) -> Vec<String> {
    let schema = match schema["$ref"].as_str() {
        Some(reference) => root.pointer(reference.trim_start_matches('#')).unwrap(),
        None => schema,
    };
    let (Some(values), Some(known)) = (values.as_object(), schema["properties"].as_object()) else {
        return Vec::new();
    };
    let inside = values.iter().flat_map(|(key, value)| match known.get(key) {
        None => vec![key.clone()],
        Some(schema) => unnamed(value, schema, root)
            .into_iter()
            .map(|inner| format!("{key}.{inner}"))
            .collect(),
    });
    inside.collect()
}
