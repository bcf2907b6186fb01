//! Tests the Helm charts and the plain manifests. `tests/packaging` tests the images.
//!
//! - [`cluster`], [`operator`]: what the charts render from their values, and whether the programs understand it
//! - [`import`]: whether a new release takes over the keys of another cluster
//! - [`schema`]: whether Kubernetes knows every field that is set; [`third_party_crds`]: the same for the kinds of
//!   others
//! - [`upgrade`]: upgrades from earlier releases, and what they keep, on a real API server ([`apiserver`])
//! - [`certificate_job`]: the Job that keeps certificates in Secrets, on the same server
//! - [`monitoring`]: the alerts and the dashboards, without a running cluster
//! - [`manifests`]: the manifests in `deploy/`; [`version`]: the copies of the version
//! - [`docs`]: the first commands of the documentation
//! - [`helm`]: runs Helm, and reads what it renders
//!
//! `tests/run` installs Helm and kube-apiserver. [`quorate_kit::tools`] says what happens without them.
#![allow(clippy::unwrap_used)]

mod apiserver;
mod certificate_job;
mod cluster;
mod docs;
mod helm;
mod import;
mod manifests;
mod monitoring;
mod operator;
mod schema;
mod subchart;
mod third_party_crds;
mod upgrade;
mod version;
