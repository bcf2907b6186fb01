//! `quoratectl backup run`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use axum::Router;
use axum::routing::get;
use futures_util::TryFutureExt;
use quorate_backup::encryption::Recipients;
use quorate_backup::family::Family;
use quorate_backup::writer::{self, Metrics, Options};
use quorate_client::Client;
use quorate_import::Cluster;
use quorate_runtime::metrics::CONTENT_TYPE;
use quorate_stream::source::Source;
use quorate_stream::{Reporter, is_denied};
use tokio::net::TcpListener;

use super::Location;
use crate::common::{GlobalFlags, Output};
use crate::progress::Console;
use crate::time_flags;
use quorate_runtime::command_signals::StopSignal;

/// Copy all changes of the cluster at --endpoints, until Ctrl-C or SIGTERM
///
/// It covers keys with their history, leases, users and the v2 data. The next run continues where this one ended.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    location: Location,
    /// How often changes are uploaded. A disaster loses about this much
    #[arg(long, default_value = "5s", value_name = "TIME", value_parser = time_flags::positive_duration)]
    interval: Duration,
    /// How often a new base is taken. A restore reads one base and all changes since
    #[arg(long, default_value = "6h", value_name = "TIME", value_parser = time_flags::positive_duration)]
    base_interval: Duration,
    /// At the start and after each base, prune what is needed only for older moments. By default nothing is deleted
    #[arg(long, value_name = "TIME", value_parser = time_flags::duration)]
    retention: Option<Duration>,
    /// Encrypt for this public key of age. May be repeated
    #[arg(long, value_name = "KEY")]
    recipient: Vec<String>,
    /// Stop as soon as the present moment is restorable
    #[arg(long)]
    once: bool,
    /// Take a base at the start, even if none is due
    #[arg(long)]
    new_base: bool,
    /// Give the first lineage a directory below LOCATION, as all later ones have
    #[arg(long)]
    per_lineage: bool,
    /// The lineage of the cluster that this one replaces, if they have different peer URLs
    #[arg(long, value_name = "LINEAGE")]
    replaces: Option<String>,
    /// Serve /metrics and /status at this address, such as 127.0.0.1:2382
    #[arg(long, value_name = "ADDRESS")]
    listen_metrics: Option<String>,
}

/// Members refuse snapshots from the same lag on.
const STANDBY_LAG_MAX_MS: i64 = 30_000;
/// A cluster that starts together with its backup may refuse connections for so long.
const START_TIME: Duration = Duration::from_secs(30);

impl Arguments {
    pub async fn run(self, cluster: &GlobalFlags, output: &mut Output) -> Result<()> {
        let options = Options {
            interval: self.interval,
            base_interval: self.base_interval,
            retention: self.retention,
            recipients: Recipients::parse(&self.recipient)?,
            once: self.once,
            new_base: self.new_base,
            per_lineage: self.per_lineage,
            replaces: self.replaces,
            clock: quorate_stream::now_ms,
        };
        let console = Arc::new(Console::default());
        let metrics = Arc::new(Metrics::default());
        let clients = cluster.client_per_endpoint().await?;
        if let Some(address) = &self.listen_metrics {
            serve_metrics(address, metrics.clone(), clients.clone()).await?;
        }
        let source = Source::connect(clients, console.clone()).await.map_err(|status| {
            if is_denied(&status) {
                anyhow!("{}: a backup needs a --user with the role root", status.message())
            } else {
                anyhow!("{}", status.message())
            }
        })?;
        ensure!(
            source.is_quorate(),
            "a continuous backup needs Quorate 0.5.0 or later: use `snapshot save`, or back up a standby of this cluster"
        );
        let store = Family::open_root(&self.location.location, console.clone()).await?;
        let mut stop = StopSignal::new()?;
        console.note(&format!("backing up to {}. Ctrl-C or SIGTERM stops", store.location));
        let begun_ms = quorate_stream::now_ms();
        let standby_time_ms = source.standby_time_ms().await?;
        let moment = writer::run(&source, store, &options, metrics, &*console, stop.received()).await?;
        output.line(format_args!("stopped; the last restorable moment is {moment}"));
        ensure!(
            !self.once || standby_time_ms.is_none() || begun_ms - moment.time_ms <= STANDBY_LAG_MAX_MS,
            "the backup does not reach the present, because this cluster is a stale standby: see `quoratectl standby status`"
        );
        output.moment = Some(moment);
        Ok(())
    }
}

async fn serve_metrics(address: &str, metrics: Arc<Metrics>, clients: Vec<Client>) -> Result<()> {
    let listener = if address.starts_with(':') {
        // The first serves both families, unless the machine has no IPv6.
        TcpListener::bind(format!("[::]{address}"))
            .or_else(|_| TcpListener::bind(format!("0.0.0.0{address}")))
            .await
    } else {
        TcpListener::bind(address).await
    };
    let listener = listener.with_context(|| format!("listen at {address} for --listen-metrics"))?;
    let of_status = metrics.clone();
    let began = Instant::now();
    let status = async move || {
        let mut status = of_status.status();
        let is_starting = status["time"].is_null() && began.elapsed() < START_TIME;
        // The writer learns of an outage only after --dial-timeout.
        if let Some(failure) = connection_failure(&clients).filter(|_| !is_starting) {
            status["error"] = failure.into();
        }
        ([(http::header::CONTENT_TYPE, "application/json")], status.to_string())
    };
    let page = async move || ([(http::header::CONTENT_TYPE, CONTENT_TYPE)], metrics.page());
    let routes = Router::new().route("/metrics", get(page)).route("/status", get(status));
    tokio::spawn(axum::serve(listener, routes).into_future());
    Ok(())
}

/// `None` unless the dials of all endpoints have failed.
fn connection_failure(clients: &[Client]) -> Option<String> {
    let message = |client: &Client| Some(client.connection_failure()?.message().to_owned());
    let messages: Vec<_> = clients.iter().map(message).collect::<Option<_>>()?;
    Some(messages.join("; "))
}
