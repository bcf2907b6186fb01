//! Starts and stops the controller.

use std::net::{Ipv6Addr, SocketAddr};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{Parser, Subcommand};
use kube::{Client, Config};
use quorate_runtime::logging::{LOG_FLUSH_TIMEOUT, Level, Options, Record, Telemetry};
use quorate_runtime::metrics::Registry;
use quorate_types::version::QUORATE_VERSION;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tracing::{info, warn};

use crate::apply::Defaults;
use crate::health::{self, Health};
use crate::leader_election::LeaderElection;
use crate::members::TlsNetwork;
use crate::metrics::Metrics;
use crate::objects::names::MANAGER;
use crate::reconcile::Context;
use crate::{crd, rbac, watch};

/// kube may log a whole response of the API that it can't read, and that could be a Secret.
const UNSAFE_TO_LOG: &str = "kube_client";

/// How long the controller may take to give back the lease when it stops.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// Looks after clusters of Quorate on Kubernetes
#[derive(Debug, Parser)]
#[command(name = "quorate-controller", version = QUORATE_VERSION, disable_help_subcommand = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,

    /// Look after the clusters in this namespace only. Repeat this for each namespace [default: all]
    #[arg(long = "namespace", value_name = "NAME")]
    namespaces: Vec<String>,

    /// The image of new clusters that name none
    #[arg(long, value_name = "IMAGE", default_value_t = format!("quorate:{QUORATE_VERSION}"))]
    image: String,

    /// The DNS domain of the Kubernetes cluster
    #[arg(long, value_name = "DOMAIN", default_value = "cluster.local")]
    cluster_domain: String,

    /// Where to listen for probes and Prometheus
    #[arg(long, value_name = "ADDRESS", default_value = "0.0.0.0:8080")]
    listen: SocketAddr,

    /// The Lease that decides which replica acts
    #[arg(long, value_name = "NAME", default_value = MANAGER)]
    lease: String,

    /// The namespace of the Lease [default: the one of this pod]
    #[arg(long, value_name = "NAME")]
    lease_namespace: Option<String>,

    /// debug, info, warn or error
    #[arg(long, value_name = "LEVEL", default_value = "info", value_parser = level)]
    log_level: Level,
}

fn level(text: &str) -> Result<Level, &'static str> {
    Level::parse(text).ok_or("expected debug, info, warn or error")
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Print the definitions of the custom resources as YAML
    Crds,
    /// Print the permissions that the controller needs as YAML
    Rbac,
}

/// The program.
pub fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let printed = match arguments.command {
        Some(Command::Crds) => crd::yaml(),
        Some(Command::Rbac) => Ok(rbac::yaml()),
        None => return run(&arguments),
    };
    match printed.and_then(|text| print(&text)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("quorate-controller: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn print(text: &str) -> Result<()> {
    use std::io::Write as _;
    std::io::stdout().write_all(text.as_bytes()).context("write the output")
}

fn run(arguments: &Arguments) -> ExitCode {
    let options = Options {
        level: arguments.log_level,
        ..Options::default()
    };
    let opened =
        Telemetry::open(&options).and_then(|telemetry| telemetry.install_without(UNSAFE_TO_LOG).map(|()| telemetry));
    let telemetry = match opened {
        Ok(telemetry) => telemetry,
        Err(error) => {
            eprintln!("quorate-controller: start the log: {error}");
            return ExitCode::FAILURE;
        }
    };
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let ended = runtime
        .context("start the runtime")
        .and_then(|runtime| runtime.block_on(serve(arguments)));
    let code = match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            telemetry.record(&Record::new(Level::Fatal, "the controller ends").field("error", format!("{error:#}")));
            ExitCode::FAILURE
        }
    };
    telemetry.flush(LOG_FLUSH_TIMEOUT);
    code
}

async fn serve(arguments: &Arguments) -> Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("listen for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("listen for SIGINT")?;
    let config = config().await?;
    let own_namespace = config.default_namespace.clone();
    let namespace = arguments.lease_namespace.as_ref().unwrap_or(&own_namespace);
    let client = Client::try_from(config).context("prepare to talk to Kubernetes")?;
    let listener = listen(arguments.listen).await;
    let listener = listener.with_context(|| format!("listen on {}", arguments.listen))?;
    let registry = Arc::new(Registry::new());
    let metrics = Metrics::new(&registry).context("register the metrics")?;
    let health = Arc::new(Health::new(registry));
    // The pod's name, unless the controller runs elsewhere. Two replicas must not have the same.
    let identity = std::env::var("POD_NAME").or_else(|_| std::env::var("HOSTNAME"));
    let identity = identity.unwrap_or_else(|_| format!("process-{}-{:08x}", std::process::id(), rand::random::<u32>()));
    let mut election = LeaderElection::new(client.clone(), namespace, &arguments.lease, &identity, health.clone());
    let context = Arc::new(Context {
        identity,
        network: Arc::new(TlsNetwork),
        defaults: Defaults {
            image: arguments.image.clone(),
            domain: arguments.cluster_domain.clone(),
            namespace: own_namespace,
        },
        metrics,
        until: election.until(),
        can_read_nodes: arguments.namespaces.is_empty(),
        client,
    });
    info!(version = QUORATE_VERSION, namespaces = ?arguments.namespaces, "the controller starts");
    let stopped = async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    };
    tokio::select! {
        served = health::serve(listener, health) => served.context("serve probes and metrics"),
        () = lead(&mut election, &context, &arguments.namespaces) => Ok(()),
        () = stopped => Ok(()),
    }?;
    // All tasks have ended, so another replica may act at once.
    match tokio::time::timeout(RELEASE_TIMEOUT, election.release()).await {
        Ok(Ok(())) => info!("the controller stops"),
        Ok(Err(error)) => warn!(%error, "could not give back the lease; it expires soon"),
        Err(_) => warn!("could not give back the lease in time; it expires soon"),
    }
    Ok(())
}

/// As with the members, 0.0.0.0 stands for both address families, so that probes reach a pod that has only IPv6.
async fn listen(address: SocketAddr) -> std::io::Result<TcpListener> {
    if address.ip().is_unspecified()
        && let Ok(listener) = TcpListener::bind((Ipv6Addr::UNSPECIFIED, address.port())).await
    {
        return Ok(listener);
    }
    TcpListener::bind(address).await
}

/// Acts whenever this replica holds the lease.
pub async fn lead(election: &mut LeaderElection, context: &Arc<Context>, namespaces: &[String]) {
    loop {
        let since = election.acquire().await;
        context.metrics.is_leader.set(1);
        watch::run(context.clone(), namespaces, election.hold(since)).await;
        context.metrics.is_leader.set(0);
        context.metrics.reset();
    }
}

/// In a pod, its account; elsewhere, what `kubectl` uses.
async fn config() -> Result<Config> {
    let in_pod = match Config::incluster() {
        Ok(config) => return Ok(config),
        Err(error) => error,
    };
    let elsewhere = Config::from_kubeconfig(&kube::config::KubeConfigOptions::default()).await;
    elsewhere.with_context(|| format!("find Kubernetes: there is no account of a pod ({in_pod}), and no kubeconfig"))
}
