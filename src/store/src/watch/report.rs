//! The request for a list of the most lagging watchers.

use std::net::SocketAddr;
use std::sync::mpsc::SyncSender;

use bytes::Bytes;
use quorate_types::proto::inspectpb as pb;

/// The client of a stream.
#[derive(Clone, Debug, Default)]
pub struct Client {
    pub user: Bytes,
    pub address: Option<SocketAddr>,
}

#[derive(Debug)]
pub(super) struct ReportRequest {
    /// `None`: the watchers of all users.
    pub(super) user: Option<Bytes>,
    pub(super) limit: usize,
    pub(super) reply: SyncSender<Vec<pb::Watcher>>,
}
