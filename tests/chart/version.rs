//! `deploy/version`, which copies the workspace's version to charts, manifests, images and pages.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use crate::helm::ROOT;

const VERSION: &str = env!("CARGO_PKG_VERSION");

fn version(root: &Path, args: &[&str]) -> Output {
    Command::new(root.join("deploy/version")).args(args).output().unwrap()
}

#[test]
fn all_copies_have_the_version_of_the_workspace() {
    assert_eq!(version(ROOT.as_ref(), &[]).stdout, format!("{VERSION}\n").as_bytes());
    let check = version(ROOT.as_ref(), &["--check"]);
    assert!(check.status.success(), "{}", String::from_utf8_lossy(&check.stderr));
}

#[test]
fn one_command_sets_all_copies_and_a_stale_one_is_reported() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path();
    let copy =
        "tar -cf - Cargo.* Dockerfile *.yaml *.md charts deploy docs src/*/fuzz/Cargo.lock | tar -xf - -C \"$0\"";
    let copied = Command::new("sh")
        .args(["-c", copy])
        .arg(root)
        .current_dir(ROOT)
        .status();
    assert!(copied.unwrap().success());
    let read = |root: &Path, file: &str| fs::read_to_string(root.join(file)).unwrap();

    for invalid in ["", "1.2", "v1.2.3", "1.02.3", "1.2.3/"] {
        assert_eq!(version(root, &["--set", invalid]).status.code(), Some(2), "{invalid}");
    }
    assert!(version(root, &["--set", "98.7.6-rc.1"]).status.success());
    assert!(version(root, &["--check"]).status.success());
    assert!(read(root, "docs/start/installation.md").contains("-quorate.98.7.6_rc.1-linux"));

    let stale = [
        "Dockerfile",
        "compose.yaml",
        "charts/quorate/Chart.yaml",
        "deploy/operator/operator.yaml",
    ];
    for file in stale {
        assert!(!read(root, file).contains(VERSION), "{file}");
        fs::write(root.join(file), read(ROOT.as_ref(), file)).unwrap();
    }
    let check = version(root, &["--check"]);
    assert_eq!(check.status.code(), Some(1));
    let report = String::from_utf8_lossy(&check.stderr);
    assert!(stale.iter().all(|file| report.contains(file)), "{report}");

    assert!(version(root, &["--set", VERSION]).status.success());
    for file in ["Cargo.toml", "Cargo.lock", "docs/start/installation.md"] {
        assert!(read(root, file) == read(ROOT.as_ref(), file), "{file} has changed");
    }
}
