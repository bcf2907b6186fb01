//! Ties a comparison of histories to the connection on which it ran. The next connection may lead to a member that has
//! been restored meanwhile.

use quorate_client::{Client, Status};

use super::Source;
use crate::Error;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connection {
    endpoint: usize,
    number: u64,
}

/// A connection on which a reader's comparison has passed. Only [`Source::prove`] creates one.
#[derive(Clone, Copy, Debug)]
pub struct ProvenConnection(Connection);

impl ProvenConnection {
    pub(super) fn connection(self) -> Connection {
        self.0
    }
}

impl Source {
    /// Runs a comparison, which gets the source's revision. If the connection is replaced meanwhile, the proof is that of
    /// the former one, and opens no stream.
    pub async fn prove<T>(
        &self,
        compare: impl AsyncFnOnce(i64) -> Result<T, Error>,
    ) -> Result<(ProvenConnection, T), Error> {
        // This request replaces a connection that has ended.
        let (newest, _) = self.position().await?;
        let connection = self.connection();
        Ok((ProvenConnection(connection), compare(newest).await?))
    }

    pub(crate) fn is_current(&self, proven: ProvenConnection) -> bool {
        proven.0 == self.connection()
    }

    /// The newest connection to the current endpoint.
    pub(super) fn connection(&self) -> Connection {
        Connection {
            endpoint: self.current.get(),
            number: self.client().map_or(0, Client::connections_opened),
        }
    }

    /// Fails if the connection has been replaced. An open stream needs no such check, because it ends with its connection.
    pub(super) fn check_connection(&self, expected: Option<Connection>) -> Result<(), Error> {
        if expected.is_some_and(|expected| expected != self.connection()) {
            return Err(Error::Source(Status::unavailable("the connection has ended")));
        }
        Ok(())
    }
}
