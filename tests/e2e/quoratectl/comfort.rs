//! What makes the command line pleasant: a status on one screen, configuration files, measurements, completions.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use quorate_kit::tls::Material;
use quorate_kit::tools::{self, require};
use quorate_kit::wait::until;
use quorate_kit::{Config, Node};

use super::{call, fails, ok, program};
use crate::support::{TestDir, binary, start};

#[test]
fn the_status_tells_what_needs_attention() {
    let dir = TestDir::new();
    let mut config = Config::new(binary(), dir.path());
    let tls = Material::create(&dir.path().join("tls"));
    let files = [
        ("cacert", &tls.ca),
        ("cert", &tls.client.cert),
        ("key", &tls.client.key),
    ];
    let files = files.map(|(flag, path)| format!("--{flag}={}", path.display()));
    config.tls = Some(tls);
    let mut node = Node::start(config);
    let endpoints = format!("--endpoints={}", node.config.client_url());
    let flags = [&endpoints, &files[0], &files[1], &files[2]].map(String::as_str);
    let with = |more: &[&'static str]| [&["status"], &flags[..], more].concat();
    let said = ok(&with(&[]));
    for part in ["it has a quorum", "leader", "days", env!("CARGO_PKG_VERSION")] {
        assert!(said.contains(part), "{part}: {said}");
    }
    assert!(!said.contains('\u{1b}'), "a pipe gets no colours");
    assert!(ok(&with(&["-w", "json"])).contains("\"hasQuorum\":true"));
    node.kill();
    let (done, said) = call(&with(&["--dial-timeout=1s"]));
    assert!(!done && said.contains("no endpoint can be reached"), "{said}");
}

#[test]
fn files_follow_their_keys() {
    let own = start();
    let ctl = own.node.etcdctl();
    ctl.ok(&["put", "/app/servers/a", "10.0.0.1"]);
    let dir = own.dir.path();
    let (src, dest, reloads) = (dir.join("app.tmpl"), dir.join("app.conf"), dir.join("reloads"));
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
    let shows = |wanted: &str| {
        until("the file to follow", Duration::from_secs(10), || {
            (fs::read_to_string(&dest).unwrap() == wanted).then_some(())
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
fn the_folder_of_confd_is_understood() {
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
fn every_workload_is_measured() {
    let own = start();
    let endpoints = format!("--endpoints={}", own.node.config.client_url());
    let pid = format!("--pid={}", own.node.pid().as_raw_nonzero());
    let dir = own.dir.path();
    let (json, svg, png) = (dir.join("all.json"), dir.join("a.svg"), dir.join("a.png"));
    for workload in ["put", "range", "list", "txn", "mixed", "watch", "lease", "v2"] {
        let to = format!("--json={}", json.display());
        let call = [
            "bench",
            workload,
            &endpoints,
            &pid,
            &to,
            "--total=500",
            "--clients=5",
            "--keys=300",
            "--watchers=3",
        ];
        ok(&call);
        let all: serde_json::Value = serde_json::from_slice(&fs::read(&json).unwrap()).unwrap();
        let wanted = if workload == "watch" { 1500 } else { 500 };
        assert_eq!(all[0]["operations"], wanted, "{workload}");
        assert!(all[0]["p99Ms"].as_f64().unwrap() > 0.0 && all[0]["serverPeakBytes"].as_u64().unwrap() > 1 << 20);
    }
    assert_eq!(own.node.etcdctl().ok(&["get", "--prefix", "/", "--keys-only"]), "");
    let plot = format!("--plot={}", svg.display());
    ok(&["bench", "put", &endpoints, "--rate=400", "--duration=1s", &plot]);
    assert!(fs::read_to_string(&svg).unwrap().contains("400 ops/s"));
    let plot = format!("--plot={}", png.display());
    ok(&["bench", "put", &endpoints, "--clients=1,5", "--total=200", &plot]);
    assert!(fs::read(&png).unwrap().starts_with(b"\x89PNG"));
    let with = format!("--with={}", own.node.config.client_url());
    let said = ok(&[
        "bench",
        "compare",
        "put",
        &endpoints,
        &with,
        "--total=200",
        "--clients=5",
        "--rounds=1",
    ]);
    assert!(said.contains("second / first"), "{said}");
    own.node.etcdctl().ok(&["put", "/quoratectl-bench/mine", "1"]);
    assert!(fails(&["bench", "put", &endpoints]).contains("there are 1 keys below"));
    ok(&["v2", &endpoints, "set", "/quoratectl-bench/mine", "1"]);
    assert!(fails(&["bench", "v2", &endpoints]).contains("there are keys below"));
    assert_eq!(ok(&["v2", &endpoints, "get", "/quoratectl-bench/mine"]), "1\n");
}

/// The real shells complete a command and a flag.
#[test]
fn shells_complete_commands_and_flags() {
    let dir = TestDir::new();
    let bin = dir.path().join("bin");
    fs::create_dir(&bin).unwrap();
    std::os::unix::fs::symlink(
        quorate_kit::binary::program(env!("CARGO_BIN_EXE_quoratectl")),
        bin.join("quoratectl"),
    )
    .unwrap();
    let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap());
    for (shell, script) in [
        (
            "bash",
            r#"source <(quoratectl completion bash)
               COMP_WORDS=(quoratectl mak); COMP_CWORD=1; _quoratectl quoratectl mak quoratectl; echo "${COMPREPLY[@]}"
               COMP_WORDS=(quoratectl get --pref); COMP_CWORD=2; _quoratectl quoratectl --pref get; echo "${COMPREPLY[@]}""#,
        ),
        (
            "fish",
            r#"quoratectl completion fish | source
               complete -C 'quoratectl mak'; complete -C 'quoratectl get --pref'"#,
        ),
        (
            "pwsh",
            r#"quoratectl completion powershell | Out-String | Invoke-Expression
               (TabExpansion2 'quoratectl mak' 14).CompletionMatches.CompletionText
               (TabExpansion2 'quoratectl get --pref' 21).CompletionMatches.CompletionText"#,
        ),
        (
            "zsh",
            r#"autoload -Uz compinit; compinit -u -D; source <(quoratectl completion zsh)
               whence -w _quoratectl; functions _quoratectl | grep -o -- 'make-mirror' | head -1
               functions _quoratectl | grep -o -- '--prefix' | head -1"#,
        ),
    ] {
        let Some(program) = require(tools::program(shell)) else {
            continue;
        };
        let ran = Command::new(program)
            .arg("-c")
            .arg(script)
            .env("PATH", &path)
            .env("HOME", dir.path())
            .env("POWERSHELL_TELEMETRY_OPTOUT", "1")
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&ran.stdout);
        let errors = String::from_utf8_lossy(&ran.stderr);
        assert!(
            said.contains("make-mirror") && said.contains("--prefix"),
            "{shell}: {said}{errors}"
        );
    }
}
