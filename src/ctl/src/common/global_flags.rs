//! The flags that all commands share. What they don't give comes from the environment, as `ETCDCTL_ENDPOINTS`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::Args;
use quorate_client::{Client, ClientTls, ClientTlsOptions, Config, Credentials, Trust, srv};
use quorate_types::go;
use quorate_types::proto::etcdserverpb::MemberListRequest;

use super::terminal::help_entry;
use super::{BAD_CONNECTION, Dialect, FAILED, Failure};

const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
const ENDPOINT: &str = "127.0.0.1:2379";

/// All are text, because an error must name what etcdctl names.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Options of all commands")]
pub struct GlobalFlags {
    /// Where the members serve clients: host:port or a URL, separated by commas
    #[arg(long, global = true, hide = true, value_name = "LIST")]
    pub endpoints: Option<String>,
    /// Output: simple, json, fields, table or protobuf
    #[arg(short, long, global = true, hide = true, value_name = "FORMAT")]
    pub write_out: Option<String>,
    /// Show bytes and ids in hexadecimal
    #[arg(long, global = true, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub hex: Option<String>,
    /// How long to wait for a connection; 2s by default
    #[arg(long, global = true, hide = true, value_name = "TIME")]
    pub dial_timeout: Option<String>,
    /// How long a request may take; 5s by default
    #[arg(long, global = true, hide = true, value_name = "TIME")]
    pub command_timeout: Option<String>,
    /// The authorities that sign the servers' certificates
    #[arg(long, global = true, hide = true, value_name = "FILE")]
    pub cacert: Option<String>,
    /// The client's certificate
    #[arg(long, global = true, hide = true, value_name = "FILE")]
    pub cert: Option<String>,
    /// The key of the client's certificate
    #[arg(long, global = true, hide = true, value_name = "FILE")]
    pub key: Option<String>,
    /// Accept any certificate of a server. Only for tests
    #[arg(long, global = true, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub insecure_skip_tls_verify: Option<String>,
    /// With =false, endpoints without a scheme use TLS
    #[arg(long, global = true, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub insecure_transport: Option<String>,
    /// Find the endpoints in the DNS records of this domain
    #[arg(short = 'd', long, global = true, hide = true, value_name = "DOMAIN")]
    pub discovery_srv: Option<String>,
    /// The suffix of the service in those records
    #[arg(long, global = true, hide = true, value_name = "NAME")]
    pub discovery_srv_name: Option<String>,
    /// With =false, endpoints from DNS need a certificate for the domain, or for their name in it
    #[arg(long, global = true, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub insecure_discovery: Option<String>,
    /// Log in as this user: NAME or NAME:PASSWORD
    #[arg(long, global = true, hide = true, value_name = "USER")]
    pub user: Option<String>,
    /// The user's password
    #[arg(long, global = true, hide = true, value_name = "PASSWORD")]
    pub password: Option<String>,
    /// Show this JSON Web Token in place of a password
    #[arg(long, global = true, hide = true, value_name = "TOKEN")]
    pub auth_jwt_token: Option<String>,
    /// Accepted because etcdctl has it. Connections are probed at fixed intervals
    #[arg(long, global = true, hide = true, value_name = "TIME")]
    pub keepalive_time: Option<String>,
    /// Accepted because etcdctl has it. Connections are probed at fixed intervals
    #[arg(long, global = true, hide = true, value_name = "TIME")]
    pub keepalive_timeout: Option<String>,
    /// Accepted because etcdctl has it. Only the server limits requests
    #[arg(long, global = true, hide = true, value_name = "BYTES")]
    pub max_request_bytes: Option<String>,
    /// Accepted because etcdctl has it. Responses of any size are read
    #[arg(long, global = true, hide = true, value_name = "BYTES")]
    pub max_recv_bytes: Option<String>,
    /// Use all members of the cluster, not only the given endpoints
    #[arg(long, global = true, hide = true)]
    pub all_members: bool,
    /// First print the settings in use
    #[arg(long, global = true, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub debug: Option<String>,
    /// The password from the prompt, so that each command prompts once.
    #[arg(skip)]
    pub prompted_password: OnceLock<String>,
}

/// The position of the command among these words. Flags may come before it, also those of the command itself.
pub fn command_at(words: &[OsString]) -> Option<usize> {
    let mut at = 0;
    loop {
        let word = words.get(at)?.to_str()?;
        if !word.starts_with('-') {
            return Some(at);
        }
        at += if takes_value(word) { 2 } else { 1 };
    }
}

/// Moves the command before its flags, where the parser looks for it. `words` begins with the name of the program.
pub fn command_first(words: &[OsString]) -> Vec<OsString> {
    let mut words = words.to_vec();
    if let Some(at) = command_at(&words[1..]) {
        words[1..at + 2].rotate_right(1);
    }
    words
}

/// Whether the word after this flag is its value. As in etcdctl, that is so for all but the known ones without a value.
fn takes_value(flag: &str) -> bool {
    let known = GlobalFlags::augment_args(clap::Command::new(""));
    let is_switch = known.get_arguments().any(|argument| {
        let long = argument.get_long().map(|long| format!("--{long}"));
        argument.is_require_equals_set() && long.as_deref() == Some(flag)
    });
    !(is_switch || flag.contains('=') || ["-h", "--help", "--version", "--all-members"].contains(&flag))
}

/// Joins the lists of endpoints, which may be given several times. Of other flags, the last one counts.
pub fn merge_endpoint_flags(words: &[OsString]) -> Vec<OsString> {
    const FLAG: &str = "--endpoints";
    let end = words.iter().position(|word| word == "--").unwrap_or(words.len());
    let (flags, rest) = words.split_at(end);
    let mut others = Vec::new();
    let mut lists = Vec::new();
    let mut flags = flags.iter();
    while let Some(word) = flags.next() {
        let text = word.to_str().unwrap_or_default();
        match text.strip_prefix(FLAG) {
            Some("") => lists.extend(flags.next().map(|list| list.to_string_lossy().into_owned())),
            Some(list) if list.starts_with('=') => lists.push(list[1..].to_owned()),
            _ => others.push(word.clone()),
        }
    }
    if !lists.is_empty() {
        others.push(format!("{FLAG}={}", lists.join(",")).into());
    }
    others.extend_from_slice(rest);
    others
}

/// The flags with what they do.
pub fn usage() -> String {
    let shown = GlobalFlags::augment_args(clap::Command::new("")).mut_args(|argument| argument.hide(false));
    let mut text = "The following options can be passed to any command:\n\n".to_owned();
    for argument in shown.get_arguments() {
        let (Some(long), Some(help)) = (argument.get_long(), argument.get_help()) else {
            continue;
        };
        let short = argument
            .get_short()
            .map_or("   ".to_owned(), |short| format!("-{short},"));
        text += &help_entry(&format!("  {short} --{long:25} "), &help.to_string());
    }
    text
}

impl GlobalFlags {
    /// Takes what the flags don't give from the environment. For etcdctl, both at once are an error.
    pub fn fill(&mut self, dialect: Dialect) -> Result<(), Failure> {
        let look_up = |flag: &str, is_given: bool| {
            let name = format!("ETCDCTL_{}", flag.replace('-', "_").to_uppercase());
            match std::env::var(&name).ok().filter(|value| !value.is_empty()) {
                Some(_) if is_given && dialect == Dialect::Quoratectl => Ok(None),
                Some(_) if is_given => Err(Failure::new(
                    FAILED,
                    format!(
                        "the flag --{flag} and the environment variable {name} are both set: leave one of them out"
                    ),
                )),
                found => Ok(found),
            }
        };
        for (flag, value) in [
            ("endpoints", &mut self.endpoints),
            ("write-out", &mut self.write_out),
            ("hex", &mut self.hex),
            ("dial-timeout", &mut self.dial_timeout),
            ("command-timeout", &mut self.command_timeout),
            ("cacert", &mut self.cacert),
            ("cert", &mut self.cert),
            ("key", &mut self.key),
            ("insecure-skip-tls-verify", &mut self.insecure_skip_tls_verify),
            ("insecure-transport", &mut self.insecure_transport),
            ("insecure-discovery", &mut self.insecure_discovery),
            ("discovery-srv", &mut self.discovery_srv),
            ("discovery-srv-name", &mut self.discovery_srv_name),
            ("user", &mut self.user),
            ("password", &mut self.password),
            ("auth-jwt-token", &mut self.auth_jwt_token),
            ("debug", &mut self.debug),
        ] {
            if let Some(found) = look_up(flag, value.is_some())? {
                *value = Some(found);
            }
        }
        self.fill_defaults();
        Ok(())
    }

    /// A member's pod has `QUORATECTL_DEFAULT_…`, because `ETCDCTL_…` would conflict with the flags of its users. They
    /// apply only to the default endpoints, so that the pod's credentials are never sent to another server.
    fn fill_defaults(&mut self) {
        let default = |name: &str| std::env::var(format!("QUORATECTL_DEFAULT_{name}")).ok();
        if self.endpoints.is_some() || self.discovery_srv.is_some() {
            return;
        }
        self.endpoints = default("ENDPOINTS");
        self.cacert = self.cacert.take().or_else(|| default("CACERT"));
        if self.cert.is_none() && self.key.is_none() {
            self.cert = default("CERT");
            self.key = default("KEY");
        }
        if self.user.is_none() && self.password.is_none() {
            // Kubernetes updates the file when the Secret changes, and never the variable.
            let in_file = default("PASSWORD_FILE").and_then(|file| std::fs::read_to_string(file).ok());
            let password = in_file.or_else(|| default("PASSWORD"));
            self.user = default("USER");
            self.password = password.map(|text| text.trim_end_matches(['\r', '\n']).to_owned());
        }
    }

    pub fn is_debugging(&self) -> Result<bool, Failure> {
        is_on("debug", &self.debug)
    }

    /// All settings, as variables of the environment. Secrets are left out.
    pub fn settings(&self) -> String {
        let text = |value: &Option<String>, default: &str| value.clone().unwrap_or_else(|| default.to_owned());
        let secret = |value: &Option<String>| value.as_ref().map_or("", |_| "(hidden)").to_owned();
        let user = text(&self.user, "");
        let user = match user.split_once(':') {
            Some((name, _)) => format!("{name}:(hidden)"),
            None => user,
        };
        let endpoints = format!("[{}]", text(&self.endpoints, ENDPOINT));
        [
            ("AUTH_JWT_TOKEN", secret(&self.auth_jwt_token)),
            ("CACERT", text(&self.cacert, "")),
            ("CERT", text(&self.cert, "")),
            ("COMMAND_TIMEOUT", text(&self.command_timeout, "5s")),
            ("DEBUG", text(&self.debug, "false")),
            ("DIAL_TIMEOUT", text(&self.dial_timeout, "2s")),
            ("DISCOVERY_SRV", text(&self.discovery_srv, "")),
            ("DISCOVERY_SRV_NAME", text(&self.discovery_srv_name, "")),
            ("ENDPOINTS", endpoints),
            ("HEX", text(&self.hex, "false")),
            ("INSECURE_DISCOVERY", text(&self.insecure_discovery, "true")),
            (
                "INSECURE_SKIP_TLS_VERIFY",
                text(&self.insecure_skip_tls_verify, "false"),
            ),
            ("INSECURE_TRANSPORT", text(&self.insecure_transport, "true")),
            ("KEEPALIVE_TIME", text(&self.keepalive_time, "2s")),
            ("KEEPALIVE_TIMEOUT", text(&self.keepalive_timeout, "6s")),
            ("KEY", text(&self.key, "")),
            ("MAX_RECV_BYTES", text(&self.max_recv_bytes, "0")),
            ("MAX_REQUEST_BYTES", text(&self.max_request_bytes, "0")),
            ("PASSWORD", secret(&self.password)),
            ("USER", user),
            ("WRITE_OUT", text(&self.write_out, "simple")),
        ]
        .map(|(name, value)| format!("ETCDCTL_{name}={value}\n"))
        .concat()
    }

    /// `--command-timeout`, if it is given.
    pub fn given_command_timeout(&self) -> Result<Option<Duration>, Failure> {
        let is_given = self.command_timeout.is_some();
        let time = duration("command-timeout", &self.command_timeout, COMMAND_TIMEOUT)?;
        Ok(is_given.then_some(time))
    }

    /// The same settings for another cluster.
    pub fn with_endpoints(&self, endpoints: String) -> Self {
        Self {
            endpoints: Some(endpoints),
            cacert: self.cacert.clone(),
            cert: self.cert.clone(),
            key: self.key.clone(),
            insecure_skip_tls_verify: self.insecure_skip_tls_verify.clone(),
            insecure_transport: self.insecure_transport.clone(),
            user: self.user.clone(),
            password: self.password.clone(),
            auth_jwt_token: self.auth_jwt_token.clone(),
            dial_timeout: self.dial_timeout.clone(),
            command_timeout: self.command_timeout.clone(),
            ..Self::default()
        }
    }

    pub fn dial_timeout(&self) -> Result<Duration, Failure> {
        duration("dial-timeout", &self.dial_timeout, DIAL_TIMEOUT)
    }

    /// For requests that are not part of the v3 API.
    pub fn tls_client(&self) -> Result<Option<Arc<ClientTls>>, Failure> {
        let loaded = self.tls()?.map(ClientTls::load).transpose();
        let loaded = loaded.map_err(|error| Failure::new(BAD_CONNECTION, error.to_string()))?;
        Ok(loaded.map(Arc::new))
    }

    pub async fn endpoints(&self) -> Result<Vec<String>, Failure> {
        if let Some(domain) = &self.discovery_srv {
            let found = srv::endpoints(domain, self.discovery_srv_name.as_deref().unwrap_or_default()).await;
            let mut found = found.map_err(|error| Failure::new(FAILED, error.to_string()))?;
            if self.verified_domain()?.is_some() {
                found.retain(|endpoint| endpoint.starts_with("https://"));
            }
            return Ok(found);
        }
        let listed = self.endpoints.as_deref().unwrap_or(ENDPOINT).split(',');
        Ok(listed.map(|endpoint| endpoint.trim().to_owned()).collect())
    }

    /// The domain of `--discovery-srv`, if servers have to prove that they belong to it.
    fn verified_domain(&self) -> Result<Option<String>, Failure> {
        let Some(domain) = &self.discovery_srv else {
            return Ok(None);
        };
        let trusts_dns = self.insecure_discovery.is_none() || is_on("insecure-discovery", &self.insecure_discovery)?;
        Ok((!trusts_dns).then(|| domain.clone()))
    }

    /// A client of all endpoints.
    pub async fn client(&self) -> Result<Client, Failure> {
        let client = self.client_for(self.endpoints().await?)?;
        if !self.all_members {
            return Ok(client);
        }
        let listed = client.send(MemberListRequest { linearizable: false }).await?;
        self.client_for(
            listed
                .members
                .into_iter()
                .flat_map(|member| member.client_ur_ls)
                .collect(),
        )
    }

    pub fn client_for(&self, endpoints: Vec<String>) -> Result<Client, Failure> {
        // Zero is no limit, and the one for the whole request still holds.
        let dial_timeout = self.dial_timeout()?;
        let config = Config {
            tls: self.tls()?,
            credentials: self.credentials()?,
            connect_timeout: if dial_timeout.is_zero() {
                Duration::MAX
            } else {
                dial_timeout
            },
            request_timeout: duration("command-timeout", &self.command_timeout, COMMAND_TIMEOUT)?,
            ..Config::new(endpoints)
        };
        Client::new(config).map_err(|error| Failure::new(BAD_CONNECTION, error.to_string()))
    }

    fn tls(&self) -> Result<Option<ClientTlsOptions>, Failure> {
        let file = |name: &str, value: &Option<String>| match value.as_deref() {
            Some("") => Err(Failure::args(format!("empty string is passed to --{name} option"))),
            value => Ok(value.map(PathBuf::from)),
        };
        let cert = file("cert", &self.cert)?;
        let key = file("key", &self.key)?;
        let trusted_ca_file = file("cacert", &self.cacert)?;
        let identity = match (cert, key) {
            (Some(cert), Some(key)) => Some((cert, key)),
            (None, None) => None,
            _ => return Err(Failure::args("--cert and --key go together: give both, or none")),
        };
        let trust = if is_on("insecure-skip-tls-verify", &self.insecure_skip_tls_verify)? {
            Trust::Anyone
        } else {
            Trust::Verified
        };
        let is_plain = self.insecure_transport.is_none() || is_on("insecure-transport", &self.insecure_transport)?;
        let is_requested = identity.is_some() || trusted_ca_file.is_some() || trust == Trust::Anyone || !is_plain;
        let discovery_domain = self.verified_domain()?;
        Ok((is_requested || discovery_domain.is_some()).then(|| ClientTlsOptions {
            discovery_domain,
            identity,
            trusted_ca_file,
            trust,
            ..ClientTlsOptions::default()
        }))
    }

    pub fn credentials(&self) -> Result<Credentials, Failure> {
        if let Some(token) = &self.auth_jwt_token {
            return Ok(Credentials::Token(token.clone()));
        }
        let Some(user) = self.user.clone().filter(|user| !user.is_empty()) else {
            return Ok(Credentials::None);
        };
        let (user, password) = match (&self.password, user.split_once(':')) {
            (Some(password), _) => (user, password.clone()),
            (None, Some((user, password))) => (user.to_owned(), password.to_owned()),
            (None, None) => {
                let password = match self.prompted_password.get() {
                    Some(prompted_password) => prompted_password.clone(),
                    None => prompt_password("Password: ")?,
                };
                (user, self.prompted_password.get_or_init(|| password).clone())
            }
        };
        Ok(Credentials::Password { user, password })
    }
}

/// Reads a flag that is on or off.
pub fn is_on(flag: &str, value: &Option<String>) -> Result<bool, Failure> {
    let Some(value) = value else { return Ok(false) };
    go::parse_bool(value).ok_or_else(|| {
        let text = format!(
            "invalid argument {value:?} for \"--{flag}\" flag: strconv.ParseBool: parsing {value:?}: invalid syntax"
        );
        Failure::new(FAILED, text)
    })
}

fn duration(flag: &str, value: &Option<String>, default: Duration) -> Result<Duration, Failure> {
    let Some(value) = value else { return Ok(default) };
    let parsed = go::parse_duration(value);
    let nanos = parsed.map_err(|error| {
        Failure::new(
            FAILED,
            format!("invalid argument {value:?} for \"--{flag}\" flag: {error}"),
        )
    })?;
    Ok(Duration::from_nanos(u64::try_from(nanos).unwrap_or_default()))
}

/// Prompts for a password without echo.
pub fn prompt_password(prompt: &str) -> Result<String, Failure> {
    rpassword::prompt_password(prompt).map_err(|error| Failure::args(format!("failed to ask password: {error}")))
}
