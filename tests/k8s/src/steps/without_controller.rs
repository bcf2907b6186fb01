//! Clusters without a controller.

use quorate_kit::background;
use quorate_kit::client::Retry;
use quorate_types::proto::etcdserverpb::{
    MemberAddRequest, MemberAddResponse, MemberRemoveRequest, MemberRemoveResponse,
};

use crate::controller;
use crate::kubectl::wait_for;
use crate::release::{NAME, Release, TIMEOUT, finish};
use crate::settings::Settings;

/// The user adds a member and removes it again, as the chart's page says.
pub fn alone(settings: &Settings) -> String {
    controller::stop();
    let release = Release::install(settings, "alone", &[]);
    release.wait_members(3, TIMEOUT);
    let load = release.load();

    release.set_replicas(4);
    let url = format!("https://{NAME}-3.{NAME}.{}.svc.cluster.local:2380", release.namespace);
    let (_, added) = wait_for("the cluster to accept a member", TIMEOUT, || {
        let client = release.client()?;
        let request = MemberAddRequest {
            peer_ur_ls: vec![url.clone()],
            ..MemberAddRequest::default()
        };
        background::wait_for(async move {
            client
                .call::<MemberAddResponse>("/etcdserverpb.Cluster/MemberAdd", &request, Retry::Never)
                .await
        })
        .map_err(|status| status.to_string())
    });
    let joined = release.wait_members(4, TIMEOUT);

    let id = release.ids()[&format!("{NAME}-3")];
    let client = release.client().unwrap();
    background::wait_for(async move {
        let request = MemberRemoveRequest { id };
        client
            .call::<MemberRemoveResponse>("/etcdserverpb.Cluster/MemberRemove", &request, Retry::Never)
            .await
    })
    .unwrap();
    release.set_replicas(3);
    release.wait_members(3, TIMEOUT);

    let before = release.ids();
    release.helm("upgrade", &["image.tag=next"]);
    let rolled = release.wait_image("next");
    assert_eq!(release.ids(), before, "the members must be the same");
    format!(
        "a member joined in {:.1} s, a new image was rolled out in {:.1} s; {}",
        (added + joined).as_secs_f32(),
        rolled.as_secs_f32(),
        finish(load)
    )
}
