//! `lease`: keys that are attached to a lease are deleted when it expires.

use std::ffi::OsString;

use clap::Subcommand;
use prost::Message;
use quorate_client::{Status, StatusExt};
use quorate_types::go;
use quorate_types::proto::etcdserverpb::*;

use super::output::{Format, Show, Text, quoted};
use super::{Session, Surplus, one};
use crate::common::json::{self, Object};
use crate::common::{BAD_CONNECTION, CommandResult, Dialect, FAILED, Failure};

#[derive(Debug, Subcommand)]
pub enum Lease {
    /// Make a lease that ends after so many seconds
    Grant {
        /// Seconds. quoratectl also takes a duration, such as 1h30m
        ttl: Vec<OsString>,
    },
    /// End a lease, and delete its keys
    Revoke { id: Vec<OsString> },
    /// Show how long a lease lasts
    Timetolive {
        id: Vec<OsString>,
        /// Also show its keys
        #[arg(long)]
        keys: bool,
    },
    /// List all leases
    List(Surplus),
    /// Renew a lease again and again
    KeepAlive {
        id: Vec<OsString>,
        /// Renew it once
        #[arg(long)]
        once: bool,
    },
}

/// Reads the hexadecimal id of a lease. The error is Go's.
pub fn id(text: &str) -> Result<i64, String> {
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    let wrong = |why| format!("strconv.ParseInt: parsing {text:?}: {why}");
    if digits.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Err(wrong("invalid syntax"));
    }
    i64::from_str_radix(text, 16).map_err(|_| wrong("value out of range"))
}

fn id_argument(words: &[OsString], missing: &str) -> Result<i64, Failure> {
    let word = one(words, missing)?;
    id(&word).map_err(|error| Failure::args(format!("bad lease ID arg ({error}), expecting ID in Hex")))
}

fn ttl_secs(ttl: &str, dialect: Dialect) -> Result<i64, String> {
    const SECOND_NANOS: i64 = 1_000_000_000;
    go::parse_decimal(ttl).or_else(|error| match (dialect, go::parse_duration(ttl)) {
        (Dialect::Etcdctl, _) => Err(format!("bad TTL (strconv.ParseInt: parsing {ttl:?}: {})", error.text())),
        (_, Ok(nanos)) if nanos > 0 && nanos % SECOND_NANOS == 0 => Ok(nanos / SECOND_NANOS),
        _ => Err(format!("bad TTL {ttl:?}: give whole seconds, such as 90 or 1h30m")),
    })
}

impl Lease {
    pub async fn run(self, mut session: Session<'_>) -> CommandResult {
        let connection = |status: Status| Failure::new(BAD_CONNECTION, Failure::from(status).text);
        let failed = |verb: &str, status: Status| {
            Failure::new(
                FAILED,
                format!("failed to {verb} lease ({})", Failure::from(status).text),
            )
        };
        match self {
            Self::Grant { ttl } => {
                let ttl = one(&ttl, "lease grant command needs TTL argument")?;
                let ttl = ttl_secs(&ttl, session.dialect).map_err(Failure::args)?;
                let granted = session.client().await?.send(LeaseGrantRequest { ttl, id: 0 }).await;
                let granted = granted.map_err(|status| failed("grant", status))?;
                session.printer.show(&granted, session.out)
            }
            Self::Revoke { id } => {
                let id = id_argument(&id, "lease revoke command needs 1 argument")?;
                let revoked = session.client().await?.send(LeaseRevokeRequest { id }).await;
                let revoked = revoked.map_err(|status| failed("revoke", status))?;
                session.print_result(&format!("lease {id:016x} revoked"), &revoked)
            }
            Self::Timetolive { id, keys } => {
                let id = id_argument(&id, "lease timetolive command needs lease ID as argument")?;
                let response = session.client().await?.send(LeaseTimeToLiveRequest { id, keys }).await;
                let response = response.map_err(connection)?;
                session
                    .printer
                    .show_list(&TimeToLive { response, keys }, None, session.out)
            }
            Self::List(_) => {
                let response = session.client().await?.send(LeaseLeasesRequest {}).await;
                session.printer.show(&response.map_err(connection)?, session.out)
            }
            Self::KeepAlive { id, once } => {
                let id = id_argument(&id, "lease keep-alive command needs lease ID as argument")?;
                keep_alive(session, id, once).await
            }
        }
    }
}

async fn keep_alive(session: Session<'_>, id: i64, once: bool) -> CommandResult {
    let mut renewal = session.client().await?.keep_alive(id);
    let mut is_first = true;
    while let Some(response) = renewal.next().await {
        match response {
            Ok(response) => session.printer.show(&response, session.out)?,
            Err(status) => {
                // The renewal outlasts an outage until the TTL has passed. Any other failure may leave the lease alive.
                let has_expired = status.is_outage() && !(is_first && status.is_unreachable());
                let has_ended = has_expired || status.is(quorate_types::Error::LeaseNotFound);
                if has_ended && !once {
                    break;
                }
                return Err(Failure::new(BAD_CONNECTION, Failure::from(status).text));
            }
        }
        is_first = false;
        if once {
            return Ok(());
        }
    }
    match session.printer.format {
        Format::Simple => Ok(writeln!(session.out, "lease {id:016x} expired or revoked.")?),
        _ => Ok(()),
    }
}

/// The fields that all responses about one lease begin with.
fn ttl(text: &mut Text, header: Option<ResponseHeader>, id: i64, seconds: i64) {
    text.header(header);
    text.lease("ID", id);
    text.field("TTL", seconds);
}

/// All that etcdctl writes of these responses as protobuf.
fn header(header: Option<ResponseHeader>) -> Vec<u8> {
    header.unwrap_or_default().encode_to_vec()
}

/// How long a lease lasts, and its keys if they were requested.
struct TimeToLive {
    response: LeaseTimeToLiveResponse,
    keys: bool,
}

impl Show for TimeToLive {
    fn simple(&self, text: &mut Text) {
        let LeaseTimeToLiveResponse {
            id,
            ttl,
            granted_ttl,
            keys,
            ..
        } = &self.response;
        if *granted_ttl == 0 && *ttl == -1 {
            return text.line(format!("lease {id:016x} already expired"));
        }
        let mut line = format!("lease {id:016x} granted with TTL({granted_ttl}s), remaining({ttl}s)").into_bytes();
        if self.keys {
            let keys: Vec<&[u8]> = keys.iter().map(|key| &key[..]).collect();
            line.extend([&b", attached keys(["[..], &keys.join(&b' '), b"])"].concat());
        }
        text.line(line);
    }

    fn fields(&self, text: &mut Text) -> bool {
        ttl(text, self.response.header, self.response.id, self.response.ttl);
        text.field("GrantedTTL", self.response.granted_ttl);
        self.response.keys.iter().for_each(|key| text.field("Key", quoted(key)));
        true
    }

    fn json(&self, _: bool) -> String {
        let keys = if self.response.keys.is_empty() {
            "null".to_owned()
        } else {
            json::array(self.response.keys.iter().map(|key| json::base64(key)))
        };
        Object::default()
            .flat_header(self.response.header)
            .raw("id", self.response.id)
            .raw("ttl", self.response.ttl)
            .raw("granted-ttl", self.response.granted_ttl)
            .raw("keys", keys)
            .end()
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(header(self.response.header))
    }
}

impl Show for LeaseGrantResponse {
    fn simple(&self, text: &mut Text) {
        text.line(format!("lease {:016x} granted with TTL({}s)", self.id, self.ttl));
    }

    fn fields(&self, text: &mut Text) -> bool {
        ttl(text, self.header, self.id, self.ttl);
        true
    }

    fn json(&self, _: bool) -> String {
        let flat = Object::default().flat_header(self.header);
        flat.raw("ID", self.id)
            .raw("TTL", self.ttl)
            .raw("Error", json::text(&self.error))
            .end()
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(header(self.header))
    }
}

impl Show for LeaseLeasesResponse {
    fn simple(&self, text: &mut Text) {
        text.line(format!("found {} leases", self.leases.len()));
        self.leases
            .iter()
            .for_each(|lease| text.line(format!("{:016x}", lease.id)));
    }

    fn fields(&self, text: &mut Text) -> bool {
        text.header(self.header);
        self.leases.iter().for_each(|lease| text.lease("ID", lease.id));
        true
    }

    fn json(&self, _: bool) -> String {
        let leases = self
            .leases
            .iter()
            .map(|lease| Object::default().raw("id", lease.id).end());
        let flat = Object::default().flat_header(self.header);
        flat.raw("leases", json::array(leases)).end()
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(header(self.header))
    }
}

impl Show for LeaseKeepAliveResponse {
    fn simple(&self, text: &mut Text) {
        text.line(format!("lease {:016x} keepalived with TTL({})", self.id, self.ttl));
    }

    fn fields(&self, text: &mut Text) -> bool {
        ttl(text, self.header, self.id, self.ttl);
        true
    }

    fn json(&self, _: bool) -> String {
        let flat = Object::default().flat_header(self.header);
        flat.raw("ID", self.id).raw("TTL", self.ttl).end()
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        Some(header(self.header))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_hexadecimal() {
        assert_eq!(id("694d7a1c2b3ef001"), Ok(0x694d_7a1c_2b3e_f001));
        assert_eq!(id("-8000000000000000"), Ok(i64::MIN));
        assert!(id("8000000000000000").unwrap_err().ends_with("value out of range"));
        assert!(id("0x1").unwrap_err().ends_with("invalid syntax"));
    }
}
