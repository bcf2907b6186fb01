//! What the previous release has installed is upgraded in place.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::json;

use super::backup::{back_up_continuously, wait_backed_up, with_secret};
use super::logins::{CERTIFICATE, as_shop};
use super::retention::{DeletingClass, volume_of, wait_retained};
use crate::controller::{self, Replaced};
use crate::release::{Release, TIMEOUT, finish_without_failure};
use crate::servers::Server;
use crate::settings::Settings;

fn install_previous_controller(settings: &Settings) -> Replaced {
    let replaced = Replaced::begin();
    let images = ["image.tag=previous", "memberImage.tag=previous"];
    controller::deploy(&settings.previous(), &images);
    replaced
}

/// One line for each object that an upgrade must keep, with its uid.
fn objects(release: &Release) -> String {
    let kinds = "statefulsets,deployments,services,configmaps,secrets,poddisruptionbudgets,persistentvolumeclaims";
    let lines = r#"--output=jsonpath={range .items[*]}{.kind}/{.metadata.name} {.metadata.uid}{"\n"}{end}"#;
    release.kubectl(&["get", kinds, lines])
}

/// Also waits until the new controller retains the volumes.
fn assert_kept(release: &Release, before: &str) {
    let now = objects(release);
    let lost = Vec::from_iter(before.lines().filter(|object| !now.contains(object)));
    assert!(lost.is_empty(), "the upgrade has deleted {lost:?}");
    for pod in ["kv-0", "kv-1", "kv-2"] {
        wait_retained(&volume_of(release, pod), true);
    }
}

pub fn chart(settings: &Settings) -> String {
    let _class = DeletingClass::begin();
    let _replaced = install_previous_controller(settings);
    let mut release = Release::install(&settings.previous(), "previous", &["image.tag=previous", "founders=1"]);
    release.wait_members(3, TIMEOUT);
    release.put("kept", "yes");
    let members = release.ids();
    let before = objects(&release);
    let load = release.load_for_rollout();

    controller::deploy(settings, &[]);
    release.settings = settings.clone();
    release.helm("upgrade", &["founders=1"]);
    let time = release.wait_image("test");
    let load = finish_without_failure(load);
    release.assert_all_have(3, "kept", "yes");
    assert_eq!(release.ids(), members, "the members must be the same");
    assert_kept(&release, &before);

    // The binding of the previous release must outlive the StatefulSet.
    release.uninstall();
    release.wait_pods(0);
    release.get(&["configmap", "kv-cluster"]).unwrap();
    format!("rolled out in {:.1} s; {load}", time.as_secs_f32())
}

pub fn object(settings: &Settings) -> String {
    let _class = DeletingClass::begin();
    let _replaced = install_previous_controller(settings);
    let _s3 = Server::s3(settings);
    let mut spec = json!({ "replicas": 3, "clients": { "requireAuth": true } });
    let release = with_secret(settings, "previous-object", &spec);
    release.declare(
        "QuorateUser",
        "shop",
        json!({ "permissions": [{ "prefix": "/shop/" }] }),
    );
    release.wait_reason("quorateuser/shop", "Created");
    release.wait_healthy(3);
    back_up_continuously(&release);
    as_shop(&release, CERTIFICATE, "put /shop/kept yes").unwrap();
    // The upgrade adds the members' URLs to the endpoints, so only the first one is compared.
    let user_secret = || {
        let mut data = release.get(&["secret", "shop-quorate"]).unwrap()["data"].take();
        let endpoints = BASE64_STANDARD.decode(data["endpoints"].take().as_str().unwrap());
        let endpoints = String::from_utf8(endpoints.unwrap()).unwrap();
        (data, endpoints.split(',').next().map(str::to_owned))
    };
    let credentials = user_secret();
    let members = release.ids();
    let starts = release.starts();
    let before = objects(&release);
    let load = release.load_for_rollout();

    controller::deploy(settings, &[]);
    // Gives the new controller work, so that it has seen the cluster before the members are checked.
    release.declare(
        "QuorateUser",
        "probe",
        json!({ "permissions": [{ "prefix": "/probe/" }] }),
    );
    release.wait_reason("quorateuser/probe", "Created");
    release.wait_healthy(3);
    assert_eq!(release.starts(), starts, "a new controller must restart no member");
    spec["version"] = "test".into();
    release.apply(&spec);
    let time = release.wait_image("test");
    release.wait_healthy(3);
    let load = finish_without_failure(load);

    assert_eq!(release.ids(), members, "the members must be the same");
    assert_kept(&release, &before);
    assert!(user_secret() == credentials, "the user's Secret must stay");
    let read = as_shop(&release, CERTIFICATE, "get /shop/kept --print-value-only");
    assert_eq!(read.unwrap(), "yes\n");
    wait_backed_up(&release);
    release.kubectl(&["delete", "quorateuser", "shop", "probe", "--timeout=60s"]);
    format!("rolled out in {:.1} s; {load}", time.as_secs_f32())
}
