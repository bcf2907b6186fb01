//! `--help` and `--version`.

use std::fmt::Write as _;

use super::flags::{Flag, Section, Support, TABLE};

pub use quorate_runtime::metrics::GO_VERSION;
pub use quorate_types::version::{ETCD_VERSION, QUORATE_VERSION};

/// The commit of the build. The release build sets it.
pub const GIT_SHA: &str = match option_env!("QUORATE_GIT_SHA") {
    Some(sha) => sha,
    None => "Not provided (set QUORATE_GIT_SHA when building)",
};

/// The short usage. It is printed to standard error.
pub(super) fn synopsis() -> String {
    "\
Usage:

  quorate [flags]
    Run a member. Each flag can be given as an environment variable instead:
    --data-dir as ETCD_DATA_DIR. Giving both is an error.

  quorate --config-file FILE
    Run a member with the settings of a YAML or JSON file, and no others.

  quorate rehearse PID [flags]
    Check the switch from the etcd with this process id, or the way back from this
    member of Quorate, while it serves. Without a PID, it takes only the given settings.

  quorate validate [flags]
    Check the settings and the files that they name, without starting a member.

  quorate --version
  quorate --help
"
    .to_owned()
}

/// The description of one flag, and whether it has an effect.
pub(super) fn meaning(flag: &Flag) -> String {
    let note = match flag.support {
        Support::Full => String::new(),
        Support::Dropped => " No effect.".to_owned(),
        Support::Idle(reason) => format!(" No effect: {reason}."),
    };
    format!("{}{note}", flag.help)
}

/// The description of all flags, by section. It is printed to standard output.
pub(super) fn flags() -> String {
    let mut text = String::new();
    for section in Section::ALL {
        let _ = writeln!(text, "\n{}:", section.title());
        for flag in TABLE
            .iter()
            .filter(|flag| flag.section == section && !flag.help.is_empty())
        {
            let _ = writeln!(text, "  --{} '{}'", flag.name, flag.default);
            let _ = writeln!(text, "    {}", meaning(flag));
        }
    }
    let dropped: Vec<_> = TABLE
        .iter()
        .filter(|flag| flag.help.is_empty())
        .map(|flag| flag.name)
        .collect();
    let _ = writeln!(
        text,
        "\nAccepted for old manifests, without effect:\n  {}",
        dropped.join(", ")
    );
    text
}

/// The output of `--version`: etcd's four lines, which tools parse, and two for Quorate. The last is the version in
/// the names of the tarball and the image for etcd's installers. kubespray restarts a member unless it finds that here.
pub(super) fn versions() -> String {
    // As `etcd_tag` in deploy/packaging/common.sh.
    let tag = QUORATE_VERSION.replace('-', "_");
    format!(
        "etcd Version: {ETCD_VERSION}\n\
         Git SHA: {GIT_SHA}\n\
         Go Version: {GO_VERSION} (for compatibility; this program is built with Rust)\n\
         Go OS/Arch: {}/{}\n\
         Quorate Version: {QUORATE_VERSION}\n\
         Installer Version: {ETCD_VERSION}-quorate.{tag}\n",
        go_os(),
        go_arch(),
    )
}

pub fn go_os() -> &'static str {
    match std::env::consts::OS {
        "macos" => "darwin",
        other => other,
    }
}

pub fn go_arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "powerpc64" => "ppc64le",
        other => other,
    }
}
