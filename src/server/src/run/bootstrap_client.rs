//! The client with which a member without readable data queries DNS, the discovery service, and other members.

use crate::api::ops::node_state::State;
use anyhow::Context;
use quorate_cluster::bootstrap::Sources;
use quorate_cluster::bootstrap::discovery;
use quorate_cluster::bootstrap::peers::http::HttpPeers;
use quorate_cluster::peer::dial::Dialer;
use quorate_datadir::addresses::{RESOLVE_TIMEOUT, system_resolve};
use std::sync::Arc;
use tokio::runtime::Handle;

#[derive(Clone)]
pub(super) struct BootstrapClient {
    pub runtime: Handle,
    pub dialer: Dialer,
    /// Publishes the member's status meanwhile.
    pub state: Arc<State>,
}

impl BootstrapClient {
    /// Runs `task` on a thread that may block.
    pub async fn run<T: Send + 'static>(
        self,
        task: impl FnOnce(&Sources<'_>) -> T + Send + 'static,
    ) -> anyhow::Result<T> {
        let Self { runtime, dialer, state } = self;
        let work = move || {
            let sources = Sources {
                resolve: &system_resolve,
                lookup: &|name| runtime.block_on(quorate_client::srv::lookup(name)),
                discovery: &|settings| discovery::connect(&runtime, settings),
                peers: &HttpPeers::new(runtime.clone(), dialer),
                publish_peer_status: &|status| state.publish_peer_status(status),
                publish_startup_status: &|status| state.publish_startup_status(status),
                resolve_timeout: RESOLVE_TIMEOUT,
            };
            task(&sources)
        };
        tokio::task::spawn_blocking(work).await.context("start the member")
    }
}
