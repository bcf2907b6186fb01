//! The cluster as a writer sees it.

use std::time::Duration;

use quorate_stream::Error;
use quorate_stream::source::{Request, Source, Start};
use quorate_types::proto::inspectpb::ReportBackupRequest;
use quorate_types::proto::quorate::{Changes, Checkpoint};
use tokio::sync::mpsc;

#[expect(async_fn_in_trait, reason = "a writer runs on one thread")]
pub trait Cluster {
    /// The cluster's id and lineage. A stream fails if the cluster has others by then.
    fn identity(&self) -> (u64, u64);

    /// Sends a change stream to `out`, until it fails or the receiver is dropped.
    async fn follow(&self, start: Start, out: mpsc::Sender<Changes>) -> Error;

    /// Tells the cluster the last restorable moment, for its console.
    async fn report(&self, time_ms: i64);

    /// A checkpoint with the ancestry, and with every write that was acknowledged before the call.
    async fn present(&self) -> Result<Checkpoint, Error> {
        let (sender, mut receiver) = mpsc::channel::<Changes>(1);
        let first = async move {
            loop {
                if let Some(checkpoint) = receiver.recv().await?.checkpoint {
                    return Some(checkpoint);
                }
            }
        };
        let (error, checkpoint) = tokio::join!(self.follow(Start::Now, sender), first);
        checkpoint.ok_or(error)
    }
}

impl Cluster for Source {
    fn identity(&self) -> (u64, u64) {
        (self.cluster_id, self.lineage)
    }

    async fn follow(&self, start: Start, out: mpsc::Sender<Changes>) -> Error {
        let request = Request {
            // The writer has compared the epochs just before it continues a backup.
            checked_on: matches!(start, Start::After(_)).then(|| self.connection()),
            ..start.into()
        };
        let error = self.read(request, &out).await;
        if error.is_transient() {
            self.use_next_endpoint();
        }
        error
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
