//! What users install on Kubernetes: the Helm charts, the plain manifests and the images.
//!
//! - [`cluster`], [`operator`]: what the charts make of their values, and whether the programs understand it
//! - [`import`]: whether a new release takes over the keys of another cluster
//! - [`types`]: whether Kubernetes knows every field that is set; [`custom`]: the same for the kinds of others
//! - [`upgrade`]: upgrades from earlier releases, and what they keep, on a real API server ([`server`])
//! - [`monitoring`]: whether the metrics in alerts and dashboard exist
//! - [`plain`]: the manifests in `deploy/`; [`image`]: the last stages of the Dockerfile
//! - [`pages`]: the first commands of the documentation
//! - [`helm`]: runs Helm, and reads what it renders
//!
//! `tests/run` installs Helm, kube-apiserver and buildah. [`quorate_kit::tools`] says what happens without them.
#![allow(clippy::unwrap_used)]

mod cluster;
mod custom;
mod helm;
mod image;
mod import;
mod monitoring;
mod operator;
mod pages;
mod plain;
mod server;
mod types;
mod upgrade;
