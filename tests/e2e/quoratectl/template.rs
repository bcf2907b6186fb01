//! `template` keeps files up to date with their keys.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;
use std::time::Duration;

use quorate_kit::requires;
use quorate_kit::wait::until;

use super::{ok, program};
use crate::support::start;

#[test]
fn files_follow_their_keys() {
    requires!(Etcd34);
    let own = start();
    let ctl = own.node.etcdctl();
    ctl.ok(&["put", "/app/servers/a", "10.0.0.1"]);
    let dir = own.dir.path();
    let src = dir.join("app.tmpl");
    let dest = dir.join("app.conf");
    let reloads = dir.join("reloads");
    // As saved by an editor on Windows.
    fs::write(&src, "\u{feff}{{range getvs \"/servers/*\"}}server {{.}}\r\n{{end}}").unwrap();
    // A link stays a link.
    let file = dir.join("app.real");
    std::os::unix::fs::symlink(&file, &dest).unwrap();
    fs::write(&dest, "old").unwrap();
    fs::set_permissions(&dest, fs::Permissions::from_mode(0o640)).unwrap();
    let arguments = [
        "template".to_owned(),
        format!("--endpoints={}", own.node.config.client_url()),
        format!("--src={}", src.display()),
        format!("--dest={}", dest.display()),
        "--prefix=/app".to_owned(),
        "--keys=/servers".to_owned(),
        "--check=! grep -q bad {{.src}}".to_owned(),
        format!("--reload=echo x >> {}", reloads.display()),
    ];
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    ok(&[&arguments[..], &["--once"]].concat());
    assert_eq!(fs::read_to_string(&dest).unwrap(), "server 10.0.0.1\n");
    assert_eq!(fs::metadata(&dest).unwrap().permissions().mode() & 0o777, 0o640);
    assert_eq!(fs::read_link(&dest).unwrap(), file);
    ok(&[&arguments[..], &["--once"]].concat());
    assert_eq!(fs::read_to_string(&reloads).unwrap(), "x\n", "nothing has changed");

    let mut running = program(&arguments).stderr(Stdio::null()).spawn().unwrap();
    let shows = |expected: &str| {
        until("the file to follow", Duration::from_secs(60), || {
            (fs::read_to_string(&dest).unwrap() == expected).then_some(())
        });
    };
    ctl.ok(&["put", "/app/servers/b", "10.0.0.2"]);
    shows("server 10.0.0.1\nserver 10.0.0.2\n");
    ctl.ok(&["put", "/app/servers/b", "bad"]);
    ctl.ok(&["put", "/app/servers/a", "10.0.0.3"]);
    std::thread::sleep(Duration::from_millis(500));
    shows("server 10.0.0.1\nserver 10.0.0.2\n");
    ctl.ok(&["del", "/app/servers/b"]);
    shows("server 10.0.0.3\n");
    running.kill().unwrap();
    running.wait().unwrap();
    let left = fs::read_dir(dir).unwrap().filter(|file| {
        let name = file.as_ref().unwrap().file_name();
        name.to_string_lossy().starts_with(".app")
    });
    assert_eq!(left.count(), 0);
}

#[test]
fn the_directory_of_confd_is_understood() {
    requires!(Etcd34);
    let own = start();
    own.node.etcdctl().ok(&["put", "/prod/name", "shop"]);
    let dir = own.dir.path().join("confd");
    fs::create_dir_all(dir.join("conf.d")).unwrap();
    fs::create_dir(dir.join("templates")).unwrap();
    fs::write(dir.join("templates/a.tmpl"), "name={{getv \"/name\"}}\n").unwrap();
    let out = own.dir.path().join("out.conf");
    let settings = format!(
        "[template]\nprefix = \"/prod\"\nsrc = \"a.tmpl\"\ndest = \"{}\"\nmode = \"0600\"\nkeys = [\"/name\"]\n",
        out.display()
    );
    fs::write(dir.join("conf.d/a.toml"), settings).unwrap();
    let endpoints = format!("--endpoints={}", own.node.config.client_url());
    ok(&["template", &endpoints, "--onetime", "--confdir", dir.to_str().unwrap()]);
    assert_eq!(fs::read_to_string(&out).unwrap(), "name=shop\n");
    assert_eq!(fs::metadata(&out).unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn a_template_in_latin_1_keeps_its_bytes() {
    let own = start();
    let endpoints = format!("--endpoints={}", own.node.config.client_url());
    let src = own.dir.path().join("app.tmpl");
    let dest = own.dir.path().join("app.conf");
    fs::write(&src, b"port=80\n# g\xe9n\xe9r\xe9\n").unwrap();
    let files = [format!("--src={}", src.display()), format!("--dest={}", dest.display())];
    ok(&["template", &endpoints, &files[0], &files[1], "--keys=/", "--once"]);
    assert_eq!(fs::read(dest).unwrap(), fs::read(src).unwrap());
}
