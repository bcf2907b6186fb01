//! The flags that name the source of an import or a standby, and the clients of both clusters.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use quorate_client::{Client, Credentials, v2};
use quorate_import::Cluster;
use quorate_stream::destination::Destination;

use crate::common::{Failure, GlobalFlags};
use crate::v2::connect::with_v3_flags;

pub const FENCE_OR_REHEARSE: &str = "give --stop-writes, so that the old cluster refuses writes from the cutover on, or \
    --rehearsal, which leaves both clusters writable";

/// How long a request may take. Large responses need time on slow links.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, clap::Args)]
pub struct SourceFlags {
    /// Endpoints of the running cluster that has the keys
    #[arg(long, value_name = "LIST")]
    pub from: Option<String>,
    /// The authorities that sign the certificates of --from
    #[arg(long, value_name = "FILE")]
    from_cacert: Option<String>,
    /// The client's certificate for --from
    #[arg(long, value_name = "FILE")]
    from_cert: Option<String>,
    /// The key of that certificate
    #[arg(long, value_name = "FILE")]
    from_key: Option<String>,
    /// Accept any certificate of --from. Only for tests
    #[arg(long)]
    from_insecure_skip_tls_verify: bool,
    /// Log in at --from as this user: NAME or NAME:PASSWORD
    #[arg(long, value_name = "USER")]
    pub from_user: Option<String>,
    /// The user's password there. Better in the variable QUORATECTL_FROM_PASSWORD
    #[arg(long, value_name = "PASSWORD")]
    from_password: Option<String>,
}

impl SourceFlags {
    /// The settings for the old cluster; `None` without `--from`.
    pub fn settings(&self, destination: &GlobalFlags) -> Option<GlobalFlags> {
        let variable = std::env::var("QUORATECTL_FROM_PASSWORD").ok();
        let password = self.from_password.clone().or(variable);
        Some(GlobalFlags {
            endpoints: Some(self.from.clone()?),
            cacert: self.from_cacert.clone(),
            cert: self.from_cert.clone(),
            key: self.from_key.clone(),
            insecure_skip_tls_verify: self.from_insecure_skip_tls_verify.then(|| "true".to_owned()),
            user: self.from_user.clone(),
            fallback_password: password
                .as_deref()
                .and_then(quorate_types::password::fallback_of_variable),
            password,
            dial_timeout: destination.dial_timeout.clone(),
            command_timeout: destination.command_timeout.clone(),
            passes_fence: true,
            ..GlobalFlags::default()
        })
    }
}

fn patient(client: Client, settings: &GlobalFlags) -> Result<Client, Failure> {
    let timeout = settings.given_command_timeout()?.unwrap_or(REQUEST_TIMEOUT);
    Ok(client.within(timeout + settings.dial_timeout()?).waiting_for_rate())
}

impl Cluster for GlobalFlags {
    async fn quick_client(&self) -> Result<Client> {
        Ok(self.client().await?)
    }

    async fn patient_client(&self, whose: &str) -> Result<Client> {
        let client = async { patient(self.client().await?, self) };
        client.await.with_context(|| format!("connect to the {whose} cluster"))
    }

    async fn client_per_endpoint(&self) -> Result<Vec<Client>> {
        let endpoints = self.listed_endpoints().await?.into_iter();
        let clients = endpoints.map(|endpoint| patient(self.client_for(vec![endpoint])?, self));
        Ok(clients.collect::<Result<_, _>>()?)
    }

    async fn v2_client(&self) -> Result<v2::Client> {
        Ok(with_v3_flags(self).await?.passing_fence(self.passes_fence))
    }

    async fn destination(&self, source: Option<&Self>, patience: Duration) -> Result<Destination> {
        let mut second = None;
        if let Some(source) = source {
            second = Some(self.with_login_of(source).await?.patient_client("new").await?);
        }
        Ok(Destination::new(self.patient_client("new").await?, second, patience))
    }

    async fn without_login(&self) -> Result<Self> {
        let endpoints = self.endpoints().await?;
        Ok(Self {
            user: None,
            password: None,
            fallback_password: None,
            auth_jwt_token: None,
            ..self.with_endpoints(endpoints.join(","))
        })
    }

    async fn with_login_of(&self, source: &Self) -> Result<Self> {
        let mut as_source = self.without_login().await?;
        if let Credentials::Password { user, password } = source.credentials()? {
            as_source.user = Some(user);
            as_source.password = Some(password);
            as_source.fallback_password = source.fallback_password.clone();
        }
        Ok(as_source)
    }

    fn login(&self) -> Result<Credentials> {
        Ok(self.credentials()?)
    }

    fn fallback_password(&self) -> Option<&str> {
        self.fallback_password.as_deref()
    }

    fn certificate_file(&self) -> Option<&Path> {
        self.cert.as_deref().filter(|file| !file.is_empty()).map(Path::new)
    }
}
