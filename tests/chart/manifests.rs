//! The manifests in `deploy/`.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::apiserver::Server;
use crate::helm::{self, Object};
use crate::schema;

fn deploy() -> PathBuf {
    Path::new(helm::ROOT).join("deploy")
}

/// The files of a directory and its directories that end with `.yaml`, relative to it.
fn manifests(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => {
                let name = path.file_name().unwrap();
                found.extend(manifests(&path).into_iter().map(|inner| Path::new(name).join(inner)));
            }
            false if path.extension().is_some_and(|end| end == "yaml") => {
                found.push(path.file_name().unwrap().into());
            }
            false => {}
        }
    }
    found.sort();
    found
}

#[test]
fn the_manifests_are_those_of_the_charts() {
    if helm::command().is_none() {
        return;
    }
    let temp = tempfile::tempdir().unwrap();
    let done = Command::new(deploy().join("render")).arg(temp.path()).output().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    let mut rendered = manifests(temp.path());
    assert!(rendered.len() >= 3, "{rendered:?}");
    rendered.push("quorate.rules.yml".into());
    for file in rendered {
        let [now, kept] =
            [temp.path(), &deploy()].map(|directory| std::fs::read_to_string(directory.join(&file)).unwrap());
        assert!(
            now == kept,
            "deploy/{} is out of date: run deploy/render",
            file.display()
        );
    }
}

#[test]
fn kubernetes_knows_every_field_of_the_manifests() {
    for file in manifests(&deploy()) {
        let text = std::fs::read_to_string(deploy().join(&file)).unwrap();
        assert!(!text.contains("helm"), "{} is not for Helm", file.display());
        for object in helm::objects(&text) {
            match object.kind() {
                "Kustomization" => check_kustomization(&object, deploy().join(&file).parent().unwrap()),
                "QuorateCluster" | "QuorateUser" => {} // see `samples_are_valid`
                _ => schema::check(&object),
            }
        }
    }
}

/// Otherwise `kubectl apply` would put an object into the current namespace, away from its permissions and host names.
#[test]
fn each_object_names_its_namespace() {
    for file in [
        "cluster/kv.yaml",
        "operator/operator.yaml",
        "monitoring/monitoring.yaml",
    ] {
        let objects = helm::objects(&std::fs::read_to_string(deploy().join(file)).unwrap());
        let is_global =
            |object: &Object| object.kind().starts_with("Cluster") || object.kind() == "CustomResourceDefinition";
        for object in objects.iter().filter(|object| !is_global(object)) {
            let namespace = if object.name().starts_with("kv") {
                "default"
            } else {
                "quorate-system"
            };
            assert_eq!(
                object.text("/metadata/namespace"),
                namespace,
                "{file}: {}",
                object.name()
            );
        }
    }
}

/// By the schema and the rules of their kinds, which the server knows already.
pub fn samples_are_valid(server: &Server) {
    let samples = deploy().join("samples");
    let files = manifests(&samples);
    assert!(files.len() >= 3, "{files:?}");
    for file in files {
        let text = std::fs::read_to_string(samples.join(&file)).unwrap();
        for (place, mut object) in helm::objects(&text).into_iter().enumerate() {
            object.0["metadata"]["name"] = format!("{}-{place}", file.file_stem().unwrap().to_str().unwrap()).into();
            let resource = format!("quorate.io/v1alpha1/{}s", object.kind().to_lowercase());
            let created = server.create(&resource, &object);
            created.unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        }
    }
}

fn check_kustomization(object: &Object, directory: &Path) {
    for resource in object.at("/resources").as_array().unwrap() {
        let path = directory.join(resource.as_str().unwrap());
        assert!(path.exists(), "{} does not exist", path.display());
    }
}

#[test]
fn the_first_example_of_the_controller_is_a_sample() {
    let sample = std::fs::read_to_string(deploy().join("samples/application.yaml")).unwrap();
    let (_, objects) = sample.split_once('\n').unwrap();
    assert!(helm::OPERATOR.read("README.md").contains(objects));
}
