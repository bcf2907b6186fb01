//! What a member asks while it has no data of a cluster, or none that it can read: names, the discovery service, and
//! other members.

use crate::api::ops::state::State;
use crate::bootstrap::Sources;
use crate::bootstrap::discovery;
use crate::bootstrap::peers::http::HttpPeers;
use crate::peer::dial::Dialer;
use anyhow::Context;
use quorate_datadir::addresses::{RESOLVE_TIMEOUT, system_resolve};
use std::sync::Arc;
use tokio::runtime::Handle;

#[derive(Clone)]
pub(super) struct Asking {
    pub runtime: Handle,
    pub dialer: Dialer,
    /// Publishes what the member says meanwhile.
    pub state: Arc<State>,
}

impl Asking {
    /// Runs `ask` on a thread that may block.
    pub async fn run<T: Send + 'static>(
        self,
        ask: impl FnOnce(&Sources<'_>) -> T + Send + 'static,
    ) -> anyhow::Result<T> {
        let Self { runtime, dialer, state } = self;
        let work = move || {
            let sources = Sources {
                resolve: &system_resolve,
                lookup: &|name| runtime.block_on(quorate_client::srv::lookup(name)),
                discovery: &|settings| discovery::connect(&runtime, settings),
                peers: &HttpPeers::new(runtime.clone(), dialer),
                say: &|said| state.say(said),
                stands: &|standing| state.stands(standing),
                patience: RESOLVE_TIMEOUT,
            };
            ask(&sources)
        };
        tokio::task::spawn_blocking(work).await.context("start the member")
    }
}
