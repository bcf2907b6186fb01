//! `template` finds the keys that confd finds, and treats files and commands as it does.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_kit::requires;
use quorate_kit::wait::until;

use super::{ok, printed, program};
use crate::support::{TestNode, start, start_with};

/// Prints all keys of up to two levels.
const DUMP: &str = r#"{{range gets "/*"}}{{.Key}}={{.Value}};{{end}}{{range gets "/*/*"}}{{.Key}}={{.Value}};{{end}}"#;

/// A node, and a directory of confd with one resource that writes the file `out`.
struct Fixture(TestNode);

impl Fixture {
    fn path(&self, name: &str) -> PathBuf {
        self.0.dir.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn configure(&self, template: &str, options: &str) {
        self.write("templates/t", template);
        self.write(
            "conf.d/sub/t.toml",
            &format!("[template]\nsrc='t'\ndest='out'\n{options}"),
        );
    }

    fn ctl(&self, line: &str) {
        let url = self.0.node.config.client_url();
        ok(&line.split(' ').chain(["--endpoints", &url]).collect::<Vec<_>>());
    }

    fn command(&self) -> Command {
        let mut command = program(&[
            "template",
            "--confdir=.",
            "--endpoints",
            &self.0.node.config.client_url(),
        ]);
        command.current_dir(self.0.dir.path()).env("EMPTY", "");
        command
    }

    /// The file's content, or the error.
    fn render(&self, flags: &[&str]) -> Result<String, String> {
        let output = self.command().arg("--once").args(flags).output().unwrap();
        if output.status.success() {
            Ok(self.read("out"))
        } else {
            Err(printed(&output))
        }
    }
}

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn prefixes_and_keys_are_paths() {
    let site = Fixture(start_with(|config| config.flag("--enable-v2=false")));
    for key in ["/app/up/a", "/app/upper", "/odd//up/a/", "bare/up/a"] {
        site.ctl(&format!("put {key} 1"));
    }
    for (prefix, key) in [
        ("/app", "/up"),
        ("app", "up"),
        ("/app/", "/up//a"),
        ("", "none"),
        ("/odd", "/"),
        ("bare", "up"),
    ] {
        site.configure(DUMP, &format!("Prefix='{prefix}'\nkeys=['{key}']"));
        let expected = if key == "none" { "" } else { "/up/a=1;" };
        assert_eq!(site.render(&[]).unwrap(), expected, "{prefix} {key}");
    }
    site.configure(DUMP, "prefix='/other'\nkeys=['/up']");
    assert_eq!(site.render(&["--prefix=/app"]).unwrap(), "/up/a=1;");
    site.write("confd.toml", "prefix='/app'");
    assert_eq!(site.render(&[]).unwrap(), "/up/a=1;");
}

#[test]
fn v2_keys_are_read_and_followed_across_a_restart() {
    let mut site = Fixture(start());
    site.configure(DUMP, "prefix='/app'\nkeys=['/']");
    assert!(site.render(&["--api=v2"]).unwrap_err().contains("Key not found"));
    for line in ["v2 set /app/a 2", "v2 set /app/b 2", "put /app/b 3"] {
        site.ctl(line);
    }
    assert_eq!(site.render(&["--api=v2"]).unwrap(), "/a=2;/b=2;");
    assert_eq!(site.render(&["--api=v3"]).unwrap(), "/b=3;");
    let _running = KillOnDrop(site.command().stderr(Stdio::null()).spawn().unwrap());
    let shows = |site: &Fixture, text: &str| {
        until(text, Duration::from_secs(30), || {
            (site.read("out") == text).then_some(())
        })
    };
    shows(&site, "/a=2;/b=3;");
    site.ctl("v2 set /app/d/e 2");
    shows(&site, "/a=2;/b=3;/d/e=2;");
    site.0.node.kill();
    site.0.node.restart();
    site.ctl("v2 rm -r /app");
    shows(&site, "/b=3;");
}

#[test]
fn unreadable_v2_keys_do_not_empty_the_file() {
    let site = Fixture(start_with(|config| config.flag("--bcrypt-cost=4")));
    site.configure(DUMP, "keys=['/a']");
    for line in [
        "v2 set /a 2",
        "v2 user add root:pw",
        "v2 auth enable",
        "v2 -u root:pw role remove guest",
    ] {
        site.ctl(line);
    }
    assert_eq!(site.render(&["--user=root:pw"]).unwrap(), "/a=2;");
    assert!(site.render(&[]).unwrap_err().contains("the v2 keys can't be read"));
    assert_eq!(site.read("out"), "/a=2;");
}

#[test]
fn a_v3_user_needs_only_the_permission_for_the_prefix() {
    let site = Fixture(start_with(|config| config.flag("--bcrypt-cost=4")));
    site.configure(DUMP, "keys=['/app/']");
    for line in [
        "put /app/a 3",
        "user add root:pw",
        "user grant-role root root",
        "user add app:pw",
        "role add app",
        "role grant-permission app --prefix readwrite /app/",
        "user grant-role app app",
        "auth enable",
    ] {
        site.ctl(line);
    }
    assert_eq!(site.render(&["--user=app:pw"]).unwrap(), "/app/a=3;");
    site.ctl("del /app/a --user=app:pw");
    assert_eq!(site.render(&["--user=app:pw"]).unwrap(), "");
    site.configure(DUMP, "keys=['/secret/']");
    assert!(
        site.render(&["--user=app:pw"])
            .unwrap_err()
            .contains("permission denied")
    );
}

#[test]
fn a_failed_reload_is_retried_until_it_succeeds() {
    let site = Fixture(start());
    let commands = "check_cmd='test -s \"{{ .src }}\"'\nreload_cmd='cat ready >>reloads'";
    site.configure(r#"{{getenv "EMPTY" "default"}}"#, commands);
    assert_eq!(site.render(&["--noop"]).unwrap(), "");
    for _ in 0..2 {
        assert!(site.render(&[]).unwrap_err().contains("reload: "));
    }
    site.write("ready", "x");
    for _ in 0..2 {
        assert_eq!(site.render(&[]).unwrap(), "default");
    }
    site.configure("", commands);
    assert!(site.render(&[]).unwrap_err().contains("the check refuses"));
    assert_eq!(site.render(&["--sync-only"]).unwrap(), "");
    assert_eq!(site.read("reloads"), "x");
}

#[test]
fn mode_and_owner_are_applied_to_equal_content() {
    requires!(Root);
    let site = Fixture(start());
    site.write("out", "x");
    for (options, expected) in [("mode='0600'\nuid=-1", (0o600, 0)), ("mode=''\nuid=7", (0o600, 7))] {
        site.configure("x", options);
        site.render(&[]).unwrap();
        let file = fs::metadata(site.path("out")).unwrap();
        assert_eq!((file.mode() & 0o777, file.uid()), expected);
    }
}

#[test]
fn a_mounted_file_is_overwritten() {
    requires!(Mounts);
    let site = Fixture(start());
    site.configure("new", "");
    site.write("out", "");
    site.write("mounted", "old content");
    let template = site.command();
    let mut command = Command::new("unshare");
    command.args([
        "--mount",
        "sh",
        "-c",
        "mount --bind mounted out && exec \"$@\" --once",
        "sh",
    ]);
    command.arg(template.get_program()).args(template.get_args());
    let output = command.current_dir(site.0.dir.path()).output().unwrap();
    assert_eq!(site.read("mounted"), "new", "{}", printed(&output));
}
