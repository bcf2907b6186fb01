//! The cluster as a writer sees it.

use std::time::Duration;

use quorate_stream::Error;
use quorate_stream::source::{ProvenConnection, Source, Start};
use quorate_types::proto::etcdserverpb::MemberListRequest;
use quorate_types::proto::inspectpb::ReportBackupRequest;
use quorate_types::proto::quorate::{Changes, Checkpoint};
use tokio::sync::mpsc;

#[expect(async_fn_in_trait, reason = "a writer runs on one thread")]
pub trait Cluster {
    /// The connection on which a comparison has passed.
    type Proven;

    /// The cluster's id and lineage. A stream fails if the cluster has others by then.
    fn identity(&self) -> (u64, u64);

    /// Lets `compare` judge the cluster's [present](Self::present).
    async fn prove<E: From<Error>>(&self, compare: impl FnOnce(Checkpoint) -> Result<(), E>)
    -> Result<Self::Proven, E>;

    /// Sends a change stream to `out`, until it fails or the receiver is dropped.
    async fn follow(&self, proven: Self::Proven, start: Start, out: mpsc::Sender<Changes>) -> Error;

    /// The same from a base.
    async fn read_base(&self, out: mpsc::Sender<Changes>) -> Error;

    /// Tells the cluster the last restorable moment, for its console.
    async fn report(&self, time_ms: i64);

    /// A checkpoint with the ancestry, and with every write that was acknowledged before the call.
    async fn present(&self) -> Result<Checkpoint, Error>;

    async fn peer_urls(&self) -> Result<Vec<String>, Error>;
}

impl Cluster for Source {
    type Proven = ProvenConnection;

    fn identity(&self) -> (u64, u64) {
        (self.cluster_id, self.lineage())
    }

    async fn prove<E: From<Error>>(
        &self,
        compare: impl FnOnce(Checkpoint) -> Result<(), E>,
    ) -> Result<Self::Proven, E> {
        let read = Source::prove(self, async |_| Source::present(self).await).await;
        let (proven, present) = read.map_err(|error| leave_endpoint(self, error))?;
        compare(present).map(|()| proven)
    }

    async fn follow(&self, proven: Self::Proven, start: Start, out: mpsc::Sender<Changes>) -> Error {
        leave_endpoint(self, self.read(proven, start.into(), &out).await)
    }

    async fn read_base(&self, out: mpsc::Sender<Changes>) -> Error {
        leave_endpoint(self, self.read_separate_base(&out).await)
    }

    async fn present(&self) -> Result<Checkpoint, Error> {
        Source::present(self).await.map_err(|error| leave_endpoint(self, error))
    }

    async fn peer_urls(&self) -> Result<Vec<String>, Error> {
        let list = self.client()?.send(MemberListRequest::default());
        let list = list
            .await
            .map_err(|status| leave_endpoint(self, Error::Source(status)))?;
        Ok(list.members.into_iter().flat_map(|member| member.peer_ur_ls).collect())
    }

    async fn report(&self, time_ms: i64) {
        if let Ok(client) = self.client() {
            // A failure is no reason to stop the backup.
            let _ = client
                .within(Duration::from_secs(1))
                .send(ReportBackupRequest { time_ms })
                .await;
        }
    }
}

/// The retry of a transient error goes to the next endpoint.
fn leave_endpoint(source: &Source, error: Error) -> Error {
    if error.is_transient() {
        source.use_next_endpoint();
    }
    error
}
