//! Makes a client of the v2 API from flags and environment.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use quorate_client::http::Location;
use quorate_client::v2::{Client, Error, Settings, login};
use quorate_client::{ClientTls, ClientTlsOptions, Credentials, endpoint, srv};
use quorate_types::Url;

use super::{BAD_CONNECTION, GlobalFlags, SERVER_ERROR, bad_args};
use crate::common::{self, Failure, prompt_password};
use crate::time_flags::go_duration;

const ENDPOINTS: &str = "http://127.0.0.1:2379,http://127.0.0.1:4001";

pub async fn with_v2_flags(global: &GlobalFlags, err: &mut dyn Write) -> Result<Client, Failure> {
    let variable = |flag: &Option<String>, name: &str| {
        let given = flag.clone().filter(|value| !value.is_empty());
        given.or_else(|| std::env::var(name).ok().filter(|value| !value.is_empty()))
    };
    let time = |flag: &str, value: &str| {
        let wrong = || bad_args(format!("invalid value {value:?} for flag -{flag}: parse error"));
        go_duration(value).ok_or_else(wrong)
    };
    let identity = (
        variable(&global.cert_file, "ETCDCTL_CERT_FILE"),
        variable(&global.key_file, "ETCDCTL_KEY_FILE"),
    );
    let identity = match identity {
        (Some(cert), Some(key)) => Some((cert.into(), key.into())),
        (None, None) => None,
        _ => return Err(bad_args("--cert-file and --key-file go together")),
    };
    let listed = [
        (&global.endpoints, "ETCDCTL_ENDPOINTS"),
        (&global.endpoint, "ETCDCTL_ENDPOINT"),
        (&global.peers, "ETCDCTL_PEERS"),
    ];
    let listed = listed.into_iter().find_map(|(flag, name)| variable(flag, name));
    let domain = variable(&global.discovery_srv, "ETCDCTL_DISCOVERY_SRV");
    let mut endpoints: Vec<String> = match &domain {
        Some(domain) => discovered(global, domain, err).await?,
        None => endpoint::split(listed.as_deref().unwrap_or(ENDPOINTS)),
    };
    if endpoints.is_empty() {
        return Err(bad_args("client: no endpoints available"));
    }
    // Not `endpoint::usable`, because a URL needs no port here.
    if endpoints.iter().any(|text| parse_endpoint(text).is_ok()) {
        endpoints.retain(|text| parse_endpoint(text).is_ok());
    }
    let endpoints = endpoints.iter().map(|text| parse_endpoint(text));
    let endpoints: Vec<_> = endpoints.collect::<Result<_, _>>()?;
    let trusted_ca_file = variable(&global.ca_file, "ETCDCTL_CA_FILE").map(Into::into);
    let discovery_domain = domain.filter(|_| !trusts_dns(global));
    let tls = if identity.is_some() || trusted_ca_file.is_some() || discovery_domain.is_some() {
        let options = ClientTlsOptions {
            identity,
            trusted_ca_file,
            discovery_domain,
            ..ClientTlsOptions::default()
        };
        let tls = ClientTls::load(options).map_err(|error| bad_args(error.to_string()))?;
        Some(Arc::new(tls))
    } else {
        None
    };
    let authorization = match variable(&global.username, "ETCDCTL_USERNAME") {
        None => None,
        Some(user) => {
            let name_and_password = if user.contains(':') {
                user
            } else {
                let typed = prompt_password("Password: ").map_err(|failure| bad_args(failure.text))?;
                format!("{user}:{typed}")
            };
            Some(login(&name_and_password).map_err(bad_args)?)
        }
    };
    let settings = Settings {
        authorization,
        timeout: time("timeout", &global.timeout)?,
        total_timeout: time("total-timeout", &global.total_timeout)?,
        debug: global.debug,
    };
    Ok(Client::new(endpoints, tls, settings))
}

/// A client with the settings of a command for the v3 API.
pub async fn with_v3_flags(flags: &common::GlobalFlags) -> Result<Client, Failure> {
    let tls = flags.tls_client()?;
    let endpoints = flags.endpoints().await?;
    let endpoints = endpoints.iter().map(|text| endpoint::parse(text, tls.is_some()));
    let endpoints = endpoints.collect::<Result<_, _>>();
    let failed = |text| Failure::new(BAD_CONNECTION, text);
    let authorization = match flags.http_credentials().await? {
        Credentials::Password { user, password } => Some(login(&format!("{user}:{password}")).map_err(failed)?),
        Credentials::None | Credentials::Token(_) => None,
    };
    let endpoints = endpoints.map_err(|error| failed(error.to_string()))?;
    let settings = Settings {
        authorization,
        timeout: Duration::from_secs(60),
        total_timeout: Duration::from_secs(60),
        debug: false,
    };
    Ok(Client::new(endpoints, tls, settings))
}

/// Fetches the member list from the given members, as etcdctl does before each command.
pub async fn sync(client: &mut Client) -> Result<(), Failure> {
    let shown = shown_endpoints(client, ",");
    client.note(format_args!("start to sync cluster using endpoints({shown})"));
    let members = match client.members().await {
        Ok(members) => members,
        Err(error @ (Error::Unavailable(_) | Error::TimedOut)) => {
            let failure = Failure::from(error);
            return Err(Failure::new(BAD_CONNECTION, failure.text));
        }
        // The command will say what is wrong.
        Err(_) => return Ok(()),
    };
    let urls = members.iter().flat_map(|member| &member.client_urls);
    let urls: Vec<_> = urls.filter_map(|url| endpoint::parse(url, false).ok()).collect();
    if urls.is_empty() {
        let text = format!(
            "etcd cluster has no published client endpoints.\nTry '--no-sync' if you want to access non-published client \
                 endpoints({shown}).\nError:  client: no endpoints available"
        );
        return Err(Failure::new(SERVER_ERROR, text));
    }
    client.endpoints = urls;
    let shown = shown_endpoints(client, ",");
    client.note(format_args!("got endpoints({shown}) after sync"));
    Ok(())
}

fn shown_endpoints(client: &Client, between: &str) -> String {
    let urls: Vec<_> = client.endpoints.iter().map(|url| url.raw.as_str()).collect();
    urls.join(between)
}

pub fn log_endpoints(client: &Client) {
    client.note(format_args!("Cluster-Endpoints: {}", shown_endpoints(client, ", ")));
}

/// Unlike an endpoint of gRPC, a URL may leave out the port.
fn parse_endpoint(text: &str) -> Result<Url, Failure> {
    endpoint::parse(text, false).or_else(|why| match Location::parse(text) {
        Ok(location) => Ok(location.server),
        Err(_) => Err(bad_args(format!("endpoint {text:?}: {why}"))),
    })
}

fn trusts_dns(global: &GlobalFlags) -> bool {
    global.insecure_discovery || std::env::var_os("ETCDCTL_INSECURE_DISCOVERY").is_some()
}

async fn discovered(global: &GlobalFlags, domain: &str, err: &mut dyn Write) -> Result<Vec<String>, Failure> {
    let mut found = srv::endpoints(domain, "")
        .await
        .map_err(|error| bad_args(error.to_string()))?;
    if !trusts_dns(global) {
        for endpoint in found.extract_if(.., |endpoint| endpoint.starts_with("http://")) {
            writeln!(err, "ignoring discovered insecure endpoint {endpoint:?}")?;
        }
    }
    Ok(found)
}
