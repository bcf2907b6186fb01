//! A backup in MinIO.

use std::process::{Child, Command, Stdio};

use quorate_kit::tools::{self, require};
use quorate_kit::{Node, http, ports, wait};
use rand::{RngExt, SeedableRng};
use rustix::process::{Pid, Signal, kill_process};

use super::backup::{RUN, restorable};
use super::history::{Db, Generator};
use super::{TIMEOUT, Tool, assert_has, config, member_flags, start, url};
use crate::support::{TestDir, binary};

struct Minio(Child);

impl Drop for Minio {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_bucket_that_is_away_stalls_only_the_backup() {
    let Some(program) = require(tools::program("minio")) else {
        return;
    };
    let dir = TestDir::new();
    std::fs::create_dir_all(dir.path().join("minio/bucket")).unwrap();
    let address = std::net::SocketAddr::from(([127, 0, 0, 1], ports::free()));
    let mut server = Command::new(program);
    server
        .args(["server", "minio", "--certs-dir=certs", &format!("--address={address}")])
        .current_dir(dir.path());
    server.envs([("MINIO_ROOT_USER", "user"), ("MINIO_ROOT_PASSWORD", "password")]);
    server.envs([("MINIO_BROWSER", "off"), ("MINIO_UPDATE", "off"), ("MINIO_CI_CD", "on")]);
    let minio = Minio(server.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    wait::until("MinIO", TIMEOUT, || {
        http::get(address, "/minio/health/cluster")
            .ok()
            .filter(|response| response.status == 200)
    });
    let tool_with = |line: &str, password: &str, allow_http: bool| {
        let variables = [
            ("AWS_ENDPOINT", format!("http://{address}")),
            ("AWS_ALLOW_HTTP", allow_http.to_string()),
            ("AWS_ACCESS_KEY_ID", "user".to_owned()),
            ("AWS_SECRET_ACCESS_KEY", password.to_owned()),
        ];
        Tool::spawn_with(dir.path(), &format!("{line} s3://bucket/some/prefix"), &variables)
    };
    let tool = |line: &str| tool_with(line, "password", true);

    let node = start(&dir);
    let db = Db::of(&node);
    let mut history = Generator::new();
    // Random letters hardly compress, so the base has several parts.
    let mut random = rand::rngs::StdRng::seed_from_u64(1);
    for nth in 0..12 {
        let value: String = (0..1_000_000)
            .map(|_| char::from(random.random_range(0..128u8)))
            .collect();
        db.put(&format!("/big/{nth}"), &value, 0);
    }
    let line = format!("{RUN} --endpoints={}", url(&node));
    assert_has(&tool_with(&line, "password", false).ends(false), &["AWS_ALLOW_HTTP"]);
    let printed = tool_with(&line, "wrong-secret", true).ends(false);
    assert!(
        printed.contains("403") && !printed.contains("wrong-secret"),
        "{printed}"
    );
    let mut run = tool(&line);
    run.wait_for("stored a base");
    assert_has(&tool(&line).ends(false), &["another `backup run` is writing"]);

    kill_process(Pid::from_child(&minio.0), Signal::STOP).unwrap();
    history.write(&db, 100);
    db.compact();
    kill_process(Pid::from_child(&minio.0), Signal::CONT).unwrap();
    let last = db.put("/last", "1", 0);
    let wait_for_revision = |revision| {
        let listed = || restorable(&tool("backup list -w json").ends(true));
        wait::until("the backup to catch up", TIMEOUT, || {
            listed().filter(|(reached, _)| *reached >= revision)
        });
    };
    wait_for_revision(last);
    drop(run);
    history.write(&db, 20);
    let run = tool(&line);
    wait_for_revision(db.revision());
    run.stop();
    assert_eq!(tool("backup verify").ends(true).matches("restorable from").count(), 1);
    let config = config(&dir, binary());
    tool(&format!("backup restore --bump-revision=0 {}", member_flags(&config))).ends(true);
    assert!(Db::of(&Node::start(config)).state() == db.state());
}
