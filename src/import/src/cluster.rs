//! How an import reaches a cluster.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use quorate_client::{Client, Credentials, v2};
use quorate_stream::destination::Destination;

/// The endpoints, certificates and login of one cluster. Nothing is resolved or prompted for until it is needed.
#[allow(async_fn_in_trait, reason = "an import runs on one thread")]
pub trait Cluster: Sized {
    /// A client of all endpoints, with the timeout of a single command.
    async fn quick_client(&self) -> Result<Client>;
    /// A client of all endpoints that allows for large responses. `whose` describes the cluster in errors.
    async fn patient_client(&self, whose: &str) -> Result<Client>;
    async fn client_per_endpoint(&self) -> Result<Vec<Client>>;
    async fn v2_client(&self) -> Result<v2::Client>;
    /// This cluster as a standby. Once it has the users of `source`, it logs in with that cluster's password.
    async fn destination(&self, source: Option<&Self>, patience: Duration) -> Result<Destination>;
    /// The same endpoints and certificates, without a user or a token.
    async fn without_login(&self) -> Result<Self>;
    /// The same endpoints and certificates, with the user and the password of `source` if it has any.
    async fn with_login_of(&self, source: &Self) -> Result<Self>;
    fn login(&self) -> Result<Credentials>;
    /// Another reading of the password, for when that of [`Self::login`] is refused.
    fn fallback_password(&self) -> Option<&str>;
    fn certificate_file(&self) -> Option<&Path>;
}
