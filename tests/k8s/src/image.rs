//! Creates an image as the last stage of a Dockerfile does, without Docker and without a registry.
//!
//! The stages before the last one compile the binaries, which takes long. So the caller gives a directory in their
//! place, as `docker build --build-context build=FOLDER` does. The result is an archive that `ctr images import`
//! accepts.

use std::fs;
use std::path::Path;
use std::process::Command;

use aws_lc_rs::digest::{SHA256, digest};
use serde_json::{Map, Value, json};

const MEDIA: &str = "application/vnd.oci.image";

/// The settings that a stage gives its image.
#[derive(Debug, Default, PartialEq)]
struct Stage {
    /// Directories of the build, and where their contents go.
    copies: Vec<(String, String)>,
    /// The `config` object of the image.
    config: Map<String, Value>,
}

impl Stage {
    /// Reads the stage called `name`.
    ///
    /// # Panics
    /// When the stage is missing or has an instruction that this function does not know, because the image would then
    /// differ from the released one.
    fn read(dockerfile: &str, name: &str) -> Self {
        let text = dockerfile.replace("\\\n", " ");
        let mut lines = text.lines().map(str::trim);
        let from = format!("FROM scratch AS {name}");
        assert!(lines.any(|line| line == from), "the Dockerfile has no line `{from}`");
        let mut stage = Self::default();
        for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (instruction, rest) = line.split_once(' ').unwrap_or((line, ""));
            let rest = rest.trim();
            match instruction {
                "FROM" => break,
                "LABEL" => {} // changes nothing for the container
                "COPY" => {
                    let words: Vec<&str> = rest.split_whitespace().collect();
                    let ["--from=build", source, target] = words[..] else {
                        panic!("`{line}` does not copy one folder of the stage `build`");
                    };
                    stage.copies.push((source.to_owned(), target.to_owned()));
                }
                "USER" => stage.set("User", rest.into()),
                "WORKDIR" => stage.set("WorkingDir", rest.into()),
                "ENV" => stage.set("Env", rest.split_whitespace().collect()),
                "EXPOSE" => stage.set("ExposedPorts", set_of(rest, "/tcp")),
                "VOLUME" => stage.set("Volumes", set_of(rest, "")),
                "ENTRYPOINT" => {
                    let words = serde_json::from_str(rest);
                    stage.set("Entrypoint", words.unwrap_or_else(|error| panic!("`{line}`: {error}")));
                }
                _ => panic!("`{line}` is an instruction that the test images do not know"),
            }
        }
        stage
    }

    fn set(&mut self, key: &str, value: Value) {
        self.config.insert(key.to_owned(), value);
    }
}

fn set_of(words: &str, suffix: &str) -> Value {
    let words = words.split_whitespace();
    words.map(|word| (format!("{word}{suffix}"), json!({}))).collect()
}

/// Writes the image of a stage to the archive `out`, under all the given names.
pub fn make(dockerfile: &Path, stage: &str, build: &Path, out: &Path, names: &[String]) {
    let stage = Stage::read(&fs::read_to_string(dockerfile).unwrap(), stage);
    // Beside the build, because hard links can't lead to another file system.
    let work = tempfile::tempdir_in(build).unwrap();
    let root = work.path().join("root");
    for (source, target) in &stage.copies {
        let target = root.join(target.trim_start_matches('/'));
        fs::create_dir_all(&target).unwrap();
        let source = build.join(source.trim_matches('/')).join(".");
        run(Command::new("cp")
            .arg("--archive")
            .arg("--link")
            .arg(source)
            .arg(target));
    }

    let archive = work.path().join("archive");
    let blobs = archive.join("blobs/sha256");
    fs::create_dir_all(&blobs).unwrap();
    let layer = work.path().join("layer.tar");
    run(Command::new("tar").arg("-cf").arg(&layer).arg("-C").arg(&root).arg("."));
    let layer = fs::read(layer).unwrap();
    let write = |kind: &str, bytes: &[u8]| {
        let hash: String = digest(&SHA256, bytes)
            .as_ref()
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        fs::write(blobs.join(&hash), bytes).unwrap();
        json!({"mediaType": format!("{MEDIA}.{kind}"), "digest": format!("sha256:{hash}"), "size": bytes.len()})
    };
    let layer = write("layer.v1.tar", &layer);
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    let config = json!({
        "architecture": architecture,
        "os": "linux",
        "config": stage.config,
        "rootfs": {"type": "layers", "diff_ids": [layer["digest"]]},
    });
    let config = write("config.v1+json", config.to_string().as_bytes());
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": format!("{MEDIA}.manifest.v1+json"),
        "config": config,
        "layers": [layer],
    });
    let manifest = write("manifest.v1+json", manifest.to_string().as_bytes());
    let named = names.iter().map(|name| {
        let mut manifest = manifest.clone();
        manifest["annotations"] = json!({"io.containerd.image.name": name});
        manifest
    });
    let index = json!({"schemaVersion": 2, "manifests": named.collect::<Vec<_>>()});
    fs::write(archive.join("index.json"), index.to_string()).unwrap();
    fs::write(archive.join("oci-layout"), r#"{"imageLayoutVersion": "1.0.0"}"#).unwrap();
    run(Command::new("tar").arg("-cf").arg(out).arg("-C").arg(&archive).arg("."));
}

fn run(command: &mut Command) {
    let status = command.status().unwrap();
    assert!(status.success(), "{command:?}: {status}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_stages_are_understood() {
        let dockerfile = include_str!("../../../Dockerfile");
        let node = Stage::read(dockerfile, "node");
        assert_eq!(node.copies, [("/out/".to_owned(), "/".to_owned())]);
        assert_eq!(node.config["User"], "65532:65532");
        assert_eq!(node.config["Entrypoint"], json!(["/usr/local/bin/quorate"]));
        assert_eq!(node.config["Volumes"], json!({"/var/lib/quorate": {}}));
    }

    #[test]
    #[should_panic(expected = "`RUN true` is an instruction that the test images do not know")]
    fn an_unknown_instruction_is_refused() {
        Stage::read("FROM scratch AS node\nRUN true\n", "node");
    }

    #[test]
    fn only_the_named_stage_counts() {
        let two = "FROM scratch AS a\nUSER 1\nFROM scratch AS b\nUSER 2\nENV A=1 \\\n  B=2\n";
        assert_eq!(Stage::read(two, "a").config["User"], "1");
        assert_eq!(Stage::read(two, "b").config["Env"], json!(["A=1", "B=2"]));
    }
}
