//! The HTTP port of the controller: `/healthz` and `/readyz` for Kubernetes, `/metrics` for Prometheus.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use parking_lot::Mutex;
use quorate_runtime::metrics::{CONTENT_TYPE, Registry};
use tokio::net::TcpListener;

use crate::kubernetes;

/// Whether this replica can do its work. One that waits for the lease can.
#[derive(Debug)]
pub struct Health {
    registry: Arc<Registry>,
    /// Why it is not ready.
    unready_reason: Mutex<Option<String>>,
}

impl Health {
    pub fn new(registry: Arc<Registry>) -> Self {
        Self {
            registry,
            unready_reason: Mutex::new(Some("has not reached Kubernetes yet".to_owned())),
        }
    }

    /// Records the outcome of the last request to Kubernetes.
    pub fn set_api_error(&self, error: Option<&kubernetes::Error>) {
        *self.unready_reason.lock() = error.map(ToString::to_string);
    }
}

pub async fn serve(listener: TcpListener, health: Arc<Health>) -> std::io::Result<()> {
    let ready = |State(health): State<Arc<Health>>| async move {
        match health.unready_reason.lock().clone() {
            None => (StatusCode::OK, "ok\n".to_owned()),
            Some(unready_reason) => (StatusCode::SERVICE_UNAVAILABLE, unready_reason + "\n"),
        }
    };
    let metrics = |State(health): State<Arc<Health>>| async move {
        ([(header::CONTENT_TYPE, CONTENT_TYPE)], health.registry.scrape()).into_response()
    };
    let router = Router::new()
        // A restart would not help while Kubernetes is unavailable.
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics))
        .with_state(health);
    axum::serve(listener, router).await
}
