//! Renews the copied leases in the new cluster, until it is dropped.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_client::{Client, Status};
use quorate_types::proto::etcdserverpb::LeaseKeepAliveResponse;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// A fraction of the shortest TTL.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// It outlasts an election.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);

/// The time of each lease's next renewal.
#[derive(Clone, Default)]
struct Schedule(Arc<Mutex<BTreeMap<i64, Instant>>>);

impl Schedule {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<i64, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub struct Renewals {
    client: Client,
    schedule: Schedule,
    _task: JoinSet<()>,
}

impl Renewals {
    pub fn start(client: Client) -> Self {
        let schedule = Schedule::default();
        let mut task = JoinSet::new();
        task.spawn(renew_when_due(client.clone(), schedule.clone()));
        Self {
            client,
            schedule,
            _task: task,
        }
    }

    pub fn add(&self, id: i64, ttl_secs: i64) {
        self.schedule.lock().insert(id, due(Instant::now(), ttl_secs));
    }

    pub fn remove(&self, id: i64) {
        self.schedule.lock().remove(&id);
    }

    pub async fn renew_now(&self, ids: &[i64]) -> Result<Vec<LeaseKeepAliveResponse>, Status> {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        loop {
            match self.client.renew_all(ids).await {
                Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                renewed => return renewed,
            }
        }
    }
}

fn due(renewed_at: Instant, ttl_secs: i64) -> Instant {
    renewed_at + Duration::from_secs(ttl_secs.max(1).unsigned_abs()) / 3
}

/// Reports no error, because the last renewal of the cutover shows whether a lease has ended.
async fn renew_when_due(client: Client, schedule: Schedule) {
    loop {
        sleep(POLL_INTERVAL).await;
        let now = Instant::now();
        let ids = Vec::from_iter(
            schedule
                .lock()
                .iter()
                .filter(|(_, due)| **due <= now)
                .map(|(id, _)| *id),
        );
        for renewed in client.renew_all(&ids).await.unwrap_or_default() {
            if let Some(next) = schedule.lock().get_mut(&renewed.id) {
                *next = due(now, renewed.ttl);
            }
        }
    }
}
