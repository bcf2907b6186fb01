//! Reuses connections, because each new one to a distant server costs two handshakes and a slow start.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::header::USER_AGENT;
use http::{Request, Response};
use quorate_types::Url;

use super::connection::within;
use super::{AGENT, Client, Connection, Error};

/// Servers and firewalls drop idle connections, some of them silently.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// A request that a proxy forwards has only a total timeout, of this many times the limit of silence.
const FORWARDING_FACTOR: u32 = 4;

/// Only for requests that may run twice. It follows no redirect.
pub struct Pool {
    client: Client,
    idle: Mutex<Vec<Idle>>,
}

struct Idle {
    server: Url,
    connection: Connection,
    since: Instant,
}

impl Pool {
    pub fn new(client: Client) -> Self {
        let idle = Mutex::default();
        Self { client, idle }
    }

    /// `silence` limits each wait for the server, but not the whole response.
    pub async fn send(
        &self,
        server: &Url,
        mut request: Request<Bytes>,
        silence: Duration,
    ) -> Result<Response<Bytes>, Error> {
        if self.client.forwarding_proxy(server).is_some() {
            return self.client.send(server, request, silence * FORWARDING_FACTOR).await;
        }
        request.headers_mut().insert(USER_AGENT, AGENT);
        if let Some(connection) = self.take(server) {
            match self.exchange(server, connection, request.clone(), silence).await {
                // The server may have closed the connection while it was idle.
                Err(Error::Exchange(_)) => {}
                result => return result,
            }
        }
        let connection = within(Some(silence), self.client.connect(server)).await??;
        self.exchange(server, connection, request, silence).await
    }

    async fn exchange(
        &self,
        server: &Url,
        mut connection: Connection,
        request: Request<Bytes>,
        silence: Duration,
    ) -> Result<Response<Bytes>, Error> {
        let response = connection
            .send_within(request, self.client.body_bytes_max, Some(silence))
            .await?;
        // A new connection may reach a healthy server.
        if !response.status().is_server_error() {
            self.idle().push(Idle {
                server: server.clone(),
                connection,
                since: Instant::now(),
            });
        }
        Ok(response)
    }

    fn take(&self, server: &Url) -> Option<Connection> {
        let mut idle = self.idle();
        idle.retain(|one| one.since.elapsed() < IDLE_TIMEOUT);
        let newest = idle.iter().rposition(|one| one.server == *server)?;
        Some(idle.remove(newest).connection)
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Idle>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
