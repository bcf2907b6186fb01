//! Shows what explains a failed step.

use std::fs;

use crate::controller;
use crate::kubectl::attempt;
use crate::settings::Settings;

/// How much of each log is printed.
const LINES: usize = 20;
const LINE_CHARS_MAX: usize = 300;

/// Prints the objects and events of a namespace, and the ends of its logs and of the controller's. The whole logs are
/// written to files.
pub fn print(settings: &Settings, namespace: &str) {
    for what in [
        ["pods,persistentvolumeclaims", "--output=wide"],
        ["events", "--sort-by=.lastTimestamp"],
    ] {
        let message = attempt("kubectl", &[&["--namespace", namespace, "get"], &what[..]].concat(), "");
        eprintln!("--- {}", what[0]);
        print_end(&message.unwrap_or_else(|error| error));
    }
    let dir = settings.dir.join("log").join(namespace);
    for namespace in [namespace, controller::NAMESPACE] {
        let pods = attempt("kubectl", &["--namespace", namespace, "get", "pods", "-o", "name"], "");
        for pod in pods.unwrap_or_default().lines() {
            let name = pod.trim_start_matches("pod/");
            let log = attempt("kubectl", &["--namespace", namespace, "logs", pod], "").unwrap_or_else(|error| error);
            let file = dir.join(format!("{name}.log"));
            let written = fs::create_dir_all(&dir).and_then(|()| fs::write(&file, &log));
            eprintln!("--- {name}, whole log in {}: {written:?}", file.display());
            print_end(&log);
        }
    }
}

fn print_end(text: &str) {
    let skipped = text.lines().count().saturating_sub(LINES);
    for line in text.lines().skip(skipped) {
        eprintln!("{}", line.chars().take(LINE_CHARS_MAX).collect::<String>());
    }
}
