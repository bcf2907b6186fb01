//! The settings of distributed tracing.

use tonic::transport::Endpoint;

use super::exit::Exit;
use super::settings::Settings;

const TLS_VARIABLES: [&str; 4] = [
    "OTEL_EXPORTER_OTLP_CERTIFICATE",
    "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE",
    "OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE",
    "OTEL_EXPORTER_OTLP_TRACES_CLIENT_CERTIFICATE",
];

#[derive(Clone, Debug, PartialEq)]
pub struct Tracing {
    /// `--distributed-tracing-address`, as a URL.
    pub collector: String,
    /// `--distributed-tracing-service-name`
    pub service_name: String,
    /// `--distributed-tracing-instance-id`
    pub instance_id: Option<String>,
    /// `--distributed-tracing-sampling-rate`
    pub per_million: u32,
}

impl Tracing {
    /// `None` without `--enable-distributed-tracing`.
    pub(super) fn of(settings: &Settings) -> Result<Option<Self>, Exit> {
        if !settings.bool("enable-distributed-tracing") {
            return Ok(None);
        }
        // The texts of the rate are etcd's, with its spelling.
        let invalid =
            |why: &str| Exit::refused(format_args!("distributed tracing configurition is not valid: ({why})"));
        let per_million = match settings.int("distributed-tracing-sampling-rate") {
            rate @ 0..=1_000_000 => rate as u32,
            ..0 => return Err(invalid("tracing sampling rate must be positive")),
            _ => return Err(invalid("tracing sampling rate must be less than 1000000")),
        };
        let collector = collector(settings.text("distributed-tracing-address").trim()).ok_or_else(|| {
            invalid(
                "--distributed-tracing-address must be HOST:PORT or unix://PATH of a collector that takes OTLP over gRPC \
                 without TLS",
            )
        })?;
        // With one of these etcd uses TLS, so the spans and a token in the headers must not go out in plaintext.
        let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        if let Some(name) = TLS_VARIABLES.into_iter().find(is_set) {
            return Err(invalid(&format!(
                "{name} asks for TLS, but spans are sent without: unset it, and name a collector on this machine"
            )));
        }
        let instance_id = settings.text("distributed-tracing-instance-id");
        Ok(Some(Self {
            collector,
            service_name: settings.text("distributed-tracing-service-name"),
            instance_id: Some(instance_id).filter(|id| !id.is_empty()),
            per_million,
        }))
    }
}

/// Takes the targets of Go's gRPC that etcd's users write, and the URLs of OpenTelemetry's own settings.
fn collector(address: &str) -> Option<String> {
    let if_valid = |url: String| Endpoint::from_shared(url.clone()).is_ok().then_some(url);
    if address.starts_with("unix:") {
        return if_valid(address.to_owned());
    }
    let schemes = ["http://", "dns:///", "passthrough:///"];
    let authority = schemes.iter().find_map(|scheme| address.strip_prefix(scheme));
    let (host, port) = authority.unwrap_or(address).trim_end_matches('/').rsplit_once(':')?;
    let port: u16 = port.parse().ok()?;
    if host.contains(['/', '@']) {
        return None;
    }
    let host = if host.is_empty() { "localhost" } else { host };
    if_valid(format!("http://{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_understood_or_refused() {
        for address in ["otel:4317", "http://otel:4317/", "dns:///otel:4317"] {
            assert_eq!(collector(address).as_deref(), Some("http://otel:4317"), "{address}");
        }
        assert_eq!(collector(":4317").as_deref(), Some("http://localhost:4317"));
        assert_eq!(collector("[::1]:4317").as_deref(), Some("http://[::1]:4317"));
        assert!(collector("unix:///run/otel.sock").is_some());
        for address in [
            "",
            "otel",
            "https://otel:4317",
            "otel:4318/v1/traces",
            "user:secret@otel:4317",
        ] {
            assert_eq!(collector(address), None, "{address}");
        }
    }
}
