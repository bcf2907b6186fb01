//! Finds the settings that leave a way around a requested protection.
//!
//! Loopback addresses and unix sockets may be plaintext, because only this host reaches them. So may metrics URLs, because
//! they serve no keys, and probes have no certificates.

use quorate_types::{Scheme, Url};

use crate::settings::Settings;
use crate::{Config, Exit};

/// The flags of the client ports, or those of the peer ports.
struct Side {
    listen: &'static [&'static str],
    cert: &'static str,
    key: &'static str,
    auto_tls: &'static str,
    cert_auth: &'static str,
    ca: &'static str,
    /// They reject some of the certificates that the CA has issued.
    filters: &'static [&'static str],
}

const CLIENTS: Side = Side {
    listen: &["listen-client-urls", "listen-client-http-urls"],
    cert: "cert-file",
    key: "key-file",
    auto_tls: "auto-tls",
    cert_auth: "client-cert-auth",
    ca: "trusted-ca-file",
    filters: &["client-crl-file", "client-cert-allowed-hostname"],
};
const PEERS: Side = Side {
    listen: &["listen-peer-urls"],
    cert: "peer-cert-file",
    key: "peer-key-file",
    auto_tls: "peer-auto-tls",
    cert_auth: "peer-client-cert-auth",
    ca: "peer-trusted-ca-file",
    filters: &["peer-crl-file", "peer-cert-allowed-cn", "peer-cert-allowed-hostname"],
};
const METRICS: &str = "listen-metrics-urls";

impl Side {
    /// The first setting that asks for the certificates of others.
    fn verification(&self, settings: &Settings) -> Option<&'static str> {
        let mut flags = [self.cert_auth, self.ca]
            .into_iter()
            .chain(self.filters.iter().copied());
        flags.find(|flag| settings.is_changed(flag))
    }

    /// The first setting that asks for TLS.
    fn encryption(&self, settings: &Settings) -> Option<&'static str> {
        let mut own = [self.cert, self.auto_tls].into_iter();
        let own = own.find(|flag| settings.is_changed(flag));
        self.verification(settings).or(own)
    }

    fn is_self_signed(&self, settings: &Settings) -> bool {
        settings.bool(self.auto_tls) && !settings.is_changed(self.cert)
    }
}

/// A listen URL with its flag.
struct Listener {
    flag: &'static str,
    url: Url,
}

impl Listener {
    fn all(settings: &Settings, flags: &[&'static str]) -> Vec<Self> {
        let of = |&flag| settings.urls(flag).into_iter().map(move |url| Self { flag, url });
        flags.iter().flat_map(of).collect()
    }

    /// Whether other hosts can reach it.
    fn is_exposed(&self) -> bool {
        let is_loopback = self.url.ip().is_some_and(|ip| ip.to_canonical().is_loopback());
        !(self.url.scheme.is_unix() || self.url.host == "localhost" || is_loopback)
    }

    fn is_exposed_plaintext(&self) -> bool {
        self.url.scheme == Scheme::Http && self.is_exposed()
    }

    fn describe(&self, settings: &Settings) -> String {
        format!("{} has {}", settings.as_written(self.flag), self.url)
    }
}

/// Returns a sentence for each contradiction.
pub(crate) fn find(settings: &Settings, config: &Config) -> Vec<String> {
    let mut found = Vec::new();
    found.extend(without_ca(settings, &CLIENTS));
    found.extend(around_client_ports(settings));
    found.extend(without_ca(settings, &PEERS));
    found.extend(around_peer_ports(settings));
    found.extend(clients_as_peers(settings));
    // It is on by default, so only the explicit setting is a request.
    let request = "metrics-client-cert-auth";
    if settings.is_given(request) && config.policy.metrics.is_required {
        found.extend(in_plaintext(settings, request, &Listener::all(settings, &[METRICS])));
    }
    found
}

fn without_ca(settings: &Settings, side: &Side) -> Option<String> {
    let flag = side.verification(settings)?;
    let request = settings.as_written(flag);
    let [cert, key, ca] = [side.cert, side.key, side.ca].map(|missing| settings.beside(flag, missing));
    if side.is_self_signed(settings) {
        let auto_tls = settings.as_written(side.auto_tls);
        Some(format!(
            "{request} has no effect, because a member with {auto_tls} verifies no certificates: add {cert} and {key}"
        ))
    } else if settings.is_changed(side.ca) {
        None
    } else if flag == side.cert_auth {
        Some(format!(
            "{request} would accept a certificate from any CA that the system trusts: add {ca}"
        ))
    } else {
        Some(format!(
            "{request} has no effect on incoming connections, because they need no certificate: add {ca}"
        ))
    }
}

fn around_client_ports(settings: &Settings) -> Vec<String> {
    let listeners = Listener::all(settings, CLIENTS.listen);
    let open = CLIENTS.verification(settings);
    let open = open.map_or_default(|request| in_plaintext(settings, request, &listeners));
    // The metrics URLs share the certificate.
    let mut users = listeners.into_iter().chain(Listener::all(settings, &[METRICS]));
    match CLIENTS.encryption(settings) {
        Some(request) if open.is_empty() && !users.any(|listener| listener.url.is_tls()) => {
            vec![unused(settings, request, &CLIENTS)]
        }
        _ => open,
    }
}

/// A member has all data and needs no user, so the peer ports must be closed to strangers if the client ports are.
fn around_peer_ports(settings: &Settings) -> Vec<String> {
    let listeners = Listener::all(settings, PEERS.listen);
    let Some(exposed) = listeners.iter().find(|listener| listener.is_exposed()) else {
        return Vec::new();
    };
    if let Some(request) = PEERS.verification(settings) {
        return in_plaintext(settings, request, &listeners);
    }
    let Some(flag) = CLIENTS.verification(settings) else {
        let is_plaintext = !listeners.iter().any(|listener| listener.url.is_tls());
        let request = PEERS.encryption(settings).filter(|_| is_plaintext);
        return Vec::from_iter(request.map(|request| unused(settings, request, &PEERS)));
    };
    // This flag says that members are not to be verified. Bitnami's chart combines it with client certificates.
    if PEERS.is_self_signed(settings) {
        return in_plaintext(settings, flag, &listeners);
    }
    let plaintext = listeners.iter().find(|listener| listener.is_exposed_plaintext());
    let missing = [PEERS.cert, PEERS.key, PEERS.ca].into_iter();
    let missing = missing.filter(|missing| !settings.is_changed(missing));
    let missing = Vec::from_iter(missing.map(|missing| settings.beside(flag, missing)));
    vec![format!(
        "{} asks for certificates, but {}, where other hosts can act as members without one: {}add {}",
        settings.as_written(flag),
        plaintext.unwrap_or(exposed).describe(settings),
        if plaintext.is_some() { "use https, and " } else { "" },
        missing.join(", ")
    )]
}

/// A separate certificate for outgoing connections may look just like a client's, so only a name tells them apart. Two CA files
/// prove nothing: a client can send the intermediates that link them, and a member reloads them while it runs.
fn clients_as_peers(settings: &Settings) -> Option<String> {
    let flag = "peer-client-cert-file";
    let lists = [
        "peer-cert-allowed-cn",
        "peer-cert-allowed-hostname",
        "peer-cert-allowed-uri",
    ];
    let is_separate = settings.is_changed(flag) && settings.text(flag) != settings.text(PEERS.cert);
    let has_both_cas = settings.is_changed(PEERS.ca) && settings.is_changed(CLIENTS.ca);
    (is_separate && has_both_cas && !lists.iter().any(|list| settings.is_changed(list))).then(|| {
        format!(
            "with {}, a client's certificate may pass for a member's: list the members in {}",
            settings.as_written(flag),
            settings.beside(flag, lists[0])
        )
    })
}

fn in_plaintext(settings: &Settings, request: &str, listeners: &[Listener]) -> Vec<String> {
    let request = settings.as_written(request);
    let open = listeners.iter().filter(|listener| listener.is_exposed_plaintext());
    let sentence = |listener: &Listener| {
        format!(
            "{request} asks for certificates, but {}, which other hosts can reach without TLS: use https, or listen \
             on 127.0.0.1",
            listener.describe(settings)
        )
    };
    open.map(sentence).collect()
}

fn unused(settings: &Settings, request: &str, side: &Side) -> String {
    format!(
        "{} has no effect, because {} has no https URL: use https, or remove the TLS settings",
        settings.as_written(request),
        settings.beside(request, side.listen[0])
    )
}

/// `--require-tls` holds without client certificates, and for metrics too. etcd lacks it, so leniency does not apply.
pub(crate) fn check_required_tls(settings: &Settings) -> Result<(), Exit> {
    let listeners = Listener::all(settings, &[CLIENTS.listen, PEERS.listen, &[METRICS]].concat());
    match listeners.iter().find(|listener| listener.is_exposed_plaintext()) {
        Some(listener) if settings.bool("require-tls") => Err(Exit::refused(format_args!(
            "{}: {}, which other hosts can reach without TLS; use https, or listen on 127.0.0.1",
            settings.as_written("require-tls"),
            listener.describe(settings)
        ))),
        _ => Ok(()),
    }
}
