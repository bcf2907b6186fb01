//! The last stages of the Dockerfile, which make the images. Small programs stand in for the static binaries, whose build
//! takes long.

use std::path::Path;
use std::process::{Command, Output};

use quorate_kit::tools::{self, require};
use serde_json::{Value, json};

use crate::helm::ROOT;

/// Prints its name and its user.
const STAND_IN: &str = r#"
#include <stdio.h>
#include <unistd.h>
int main(int count, char **words) { printf("%s %d:%d\n", words[0], getuid(), getgid()); return 0; }
"#;

struct Images {
    dir: tempfile::TempDir,
}

impl Images {
    /// `None` if buildah is not installed, or may not be used.
    fn prepare() -> Option<Self> {
        require(tools::program("buildah"))?;
        require(tools::Root)?;
        let images = Self {
            dir: tempfile::tempdir().unwrap(),
        };
        let dir = images.dir.path();
        std::fs::write(dir.join("program.c"), STAND_IN).unwrap();
        std::fs::write(dir.join("sbom.json"), "{}").unwrap();
        for program in ["quorate", "quoratectl", "quorate-controller"] {
            let program = dir.join(program);
            done(
                Command::new("cc")
                    .arg("-static")
                    .arg("-o")
                    .arg(program)
                    .arg(dir.join("program.c")),
            );
        }
        for (target, folder) in [("node", "out"), ("controller", "out-controller")] {
            let layout = Path::new(ROOT).join("deploy/image-files");
            let folder = dir.join("build").join(folder);
            done(
                Command::new(layout)
                    .arg(dir)
                    .arg(dir.join("sbom.json"))
                    .arg(folder)
                    .arg(target),
            );
        }
        Some(images)
    }

    fn buildah(&self, args: &[&str]) -> String {
        let mut buildah = Command::new("buildah");
        buildah
            .env("BUILDAH_ISOLATION", "chroot")
            .args(["--storage-driver=vfs", "--root"])
            .arg(self.dir.path().join("root"))
            .arg("--runroot")
            .arg(self.dir.path().join("runroot"))
            .args(args);
        String::from_utf8(done(&mut buildah).stdout).unwrap()
    }

    /// Builds a stage of the Dockerfile. Returns the settings of the image, and a container of it.
    fn build(&self, target: &str) -> (Value, String) {
        let build = format!("build={}", self.dir.path().join("build").display());
        self.buildah(&[
            "build",
            "--target",
            target,
            "--build-context",
            &build,
            "--tag",
            target,
            ROOT,
        ]);
        let image: Value = serde_json::from_str(&self.buildah(&["inspect", "--type=image", target])).unwrap();
        let container = self.buildah(&["from", "--pull-never", target]).trim().to_owned();
        (image["OCIv1"]["config"].clone(), container)
    }
}

fn done(command: &mut Command) -> Output {
    let output = command.output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {said}");
    output
}

#[test]
fn images_have_their_programs_and_no_more() {
    let Some(images) = Images::prepare() else { return };
    for (target, entrypoint, names) in [
        (
            "node",
            "quorate",
            &["etcd", "etcdctl", "etcdutl", "quorate", "quoratectl"][..],
        ),
        ("controller", "quorate-controller", &["quorate-controller"]),
    ] {
        let (config, container) = images.build(target);
        assert_eq!(config["User"], "65532:65532");
        assert_eq!(config["Entrypoint"], json!([format!("/usr/local/bin/{entrypoint}")]));
        let labels = &config["Labels"];
        assert_eq!(
            labels["org.opencontainers.image.version"],
            env!("CARGO_PKG_VERSION"),
            "{target}"
        );
        assert_eq!(
            labels["org.opencontainers.image.licenses"],
            env!("CARGO_PKG_LICENSE"),
            "{target}"
        );

        let root = images.buildah(&["mount", &container]);
        let root = Path::new(root.trim());
        let programs = std::fs::read_dir(root.join("usr/local/bin")).unwrap();
        let mut programs: Vec<_> = programs.map(|program| program.unwrap().file_name()).collect();
        programs.sort();
        assert_eq!(programs, names);
        assert!(root.join("usr/share/quorate/sbom.json").exists());
        assert!(
            !root.join("bin").exists() && !root.join("lib").exists(),
            "{target} has no system"
        );
        images.buildah(&["umount", &container]);
        for name in names {
            let said = images.buildah(&["run", &container, "--", name]);
            assert!(said.trim().ends_with(&format!("{name} 65532:65532")), "{said}");
        }
    }
}
