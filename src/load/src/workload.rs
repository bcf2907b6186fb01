//! The requests that one client sends in each workload.

use std::sync::{Arc, LazyLock};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use quorate_types::proto::etcdserverpb::compare::CompareResult;
use quorate_types::proto::etcdserverpb::*;
use quorate_types::proto::mvccpb::KeyValue;

use crate::closed_loop::{Step, Worker};
use crate::data::{self, Random, Values};
use crate::grpc::{Caller, Rpc};
use crate::v2::{Connection, Response};

/// Keys in one list.
const LIST_KEYS: u64 = 100;
const LEASE_SECS: i64 = 60;

/// All clients cut their values from the same bytes.
static VALUES: LazyLock<Values> = LazyLock::new(Values::new);

/// The keys of a measurement, and how they are used.
#[derive(Debug)]
pub struct Keys {
    pub prefix: String,
    pub names: Names,
    pub count: u64,
    pub value_bytes: usize,
    /// The share of reads in a mix.
    pub reads: f64,
    pub is_serializable: bool,
}

#[derive(Clone, Copy, Debug)]
pub enum Names {
    /// The prefix and a number.
    Numbered,
    /// Those of [`data::key`], which differ in length.
    Varied,
}

impl Keys {
    pub fn varied(count: u64, value_bytes: usize, is_serializable: bool) -> Self {
        Self {
            prefix: data::KEY_PREFIX.to_owned(),
            names: Names::Varied,
            count,
            value_bytes,
            reads: 0.0,
            is_serializable,
        }
    }

    pub fn name(&self, number: u64) -> Bytes {
        match self.names {
            Names::Numbered => format!("{}{number:010}", self.prefix).into(),
            Names::Varied => data::key(number),
        }
    }

    /// The directory of the v2 keys.
    pub fn v2_dir(&self) -> String {
        format!("/v2/keys/{}", self.prefix.trim_matches('/'))
    }

    fn v2_path(&self, number: u64) -> String {
        format!("{}/{:03}/{number}", self.v2_dir(), number % 100)
    }

    /// The number, with leading zeros. `format!` cannot add them, because it panics at a width above 65,535.
    fn v2_value(&self, number: u64) -> String {
        let digits = number.to_string();
        "0".repeat(self.value_bytes.saturating_sub(digits.len())) + &digits
    }

    fn is_read(&self, random: &mut Random) -> bool {
        (random.below(1 << 20) as f64) < self.reads * f64::from(1 << 20)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Put,
    Range,
    List,
    Txn,
    Mixed,
    Lease,
    /// Each key once: those of this client, and the distance between them.
    Load(u64, u64),
}

impl Kind {
    /// Whether the keys must be there before.
    pub fn reads(self) -> bool {
        matches!(self, Self::Range | Self::List | Self::Mixed)
    }
}

pub struct Client {
    caller: Caller,
    keys: Arc<Keys>,
    kind: Kind,
    random: Random,
    /// The revision of this client's last put.
    written: i64,
}

impl Client {
    pub fn new(caller: Caller, keys: Arc<Keys>, kind: Kind, seed: u64) -> Self {
        Self {
            caller,
            keys,
            kind,
            random: Random::new(seed),
            written: 0,
        }
    }

    /// One of `loaders` clients that write each key once.
    pub fn loader(caller: Caller, keys: Arc<Keys>, number: u64, loaders: u64) -> Self {
        Self::new(caller, keys, Kind::Load(number, loaders), number)
    }

    fn put_request(&mut self, number: u64) -> PutRequest {
        let value = VALUES.cut(&mut self.random, self.keys.value_bytes);
        PutRequest::new(self.keys.name(number), value, 0)
    }

    /// Changes a key. `note` gets the new value just before it is sent.
    pub async fn put_with_hook(&mut self, note: impl FnOnce(&Bytes)) -> Result<()> {
        let number = self.random.below(self.keys.count);
        let mut request = self.put_request(number);
        // Values differ at their beginning, so that watchers can tell them apart.
        let stamp = self.random.draw().to_be_bytes();
        let rest = request.value.get(stamp.len()..).unwrap_or_default();
        request.value = [&stamp, rest].concat().into();
        note(&request.value);
        self.send_put(request).await
    }

    async fn put(&mut self, number: u64) -> Result<()> {
        let request = self.put_request(number);
        self.send_put(request).await
    }

    async fn send_put(&mut self, request: PutRequest) -> Result<()> {
        let response: PutResponse = self.caller.unary(Rpc::Put, &request).await?;
        let revision = response.header.context("a put's response without a header")?.revision;
        ensure!(revision > self.written, "revision {revision} after {}", self.written);
        self.written = revision;
        Ok(())
    }

    async fn range(&mut self, first: u64, count: u64) -> Result<()> {
        let last = (first + count).min(self.keys.count);
        let request = RangeRequest {
            key: self.keys.name(first),
            range_end: if count > 1 { self.keys.name(last) } else { Bytes::new() },
            serializable: self.keys.is_serializable,
            ..Default::default()
        };
        let response: RangeResponse = self.caller.unary(Rpc::Range, &request).await?;
        let expected = (last - first) as usize;
        ensure!(
            response.kvs.len() == expected,
            "got {} of {expected} keys",
            response.kvs.len()
        );
        let is_requested = |kv: &KeyValue| kv.key == request.key && kv.value.len() == self.keys.value_bytes;
        ensure!(
            response.kvs.first().is_none_or(is_requested),
            "the response to a get is another pair"
        );
        Ok(())
    }

    /// Writes a key under a condition, as locks and controllers do. It is always true, so each transaction writes.
    async fn txn(&mut self, number: u64) -> Result<()> {
        let put = self.put_request(number);
        let get = RangeRequest::single(put.key.clone());
        let unchanged = Compare::modified(put.key.clone(), CompareResult::Greater, -1);
        let request = TxnRequest {
            compare: vec![unchanged],
            success: vec![put.into()],
            failure: vec![get.into()],
        };
        let response: TxnResponse = self.caller.unary(Rpc::Txn, &request).await?;
        ensure!(response.succeeded, "a condition that is always true was not");
        Ok(())
    }

    async fn lease(&mut self) -> Result<()> {
        let request = LeaseGrantRequest { ttl: LEASE_SECS, id: 0 };
        let granted: LeaseGrantResponse = self.caller.unary(Rpc::LeaseGrant, &request).await?;
        let request = LeaseRevokeRequest { id: granted.id };
        let _: LeaseRevokeResponse = self.caller.unary(Rpc::LeaseRevoke, &request).await?;
        Ok(())
    }
}

impl Worker for Client {
    async fn step(&mut self) -> Result<Step> {
        let number = self.random.below(self.keys.count);
        match self.kind {
            Kind::Put => self.put(number).await?,
            Kind::Range => self.range(number, 1).await?,
            Kind::List => self.range(number / LIST_KEYS * LIST_KEYS, LIST_KEYS).await?,
            Kind::Txn => self.txn(number).await?,
            Kind::Mixed if self.keys.is_read(&mut self.random) => self.range(number, 1).await?,
            Kind::Mixed => self.put(number).await?,
            Kind::Lease => self.lease().await?,
            Kind::Load(next, step) => {
                if next >= self.keys.count {
                    return Ok(Step::Exhausted);
                }
                self.kind = Kind::Load(next + step, step);
                self.put(next).await?;
            }
        }
        Ok(Step::Done)
    }
}

#[derive(Clone, Copy, Debug)]
pub enum V2Kind {
    Set,
    /// The keys must be there before.
    Get {
        quorum: bool,
    },
    /// Sets and gets. A get may find no key.
    Mixed,
}

/// A client of the v2 API. The value of a key is its number.
pub struct V2Client {
    connection: Connection,
    keys: Arc<Keys>,
    kind: V2Kind,
    random: Random,
}

impl V2Client {
    pub fn new(connection: Connection, keys: Arc<Keys>, kind: V2Kind, seed: u64) -> Self {
        Self {
            connection,
            keys,
            kind,
            random: Random::new(seed),
        }
    }

    pub async fn set(&mut self, number: u64) -> Result<()> {
        let value = self.keys.v2_value(number);
        let form = format!("value={value}");
        let response = self.connection.send("PUT", &self.keys.v2_path(number), &form).await?;
        check_v2(&response, "write", &value)
    }

    async fn get(&mut self, number: u64, query: &str) -> Result<()> {
        let target = self.keys.v2_path(number) + query;
        let response = self.connection.send("GET", &target, "").await?;
        if response.status == 404 && matches!(self.kind, V2Kind::Mixed) {
            return Ok(());
        }
        check_v2(&response, "read", &self.keys.v2_value(number))
    }
}

fn check_v2(response: &Response, operation: &str, value: &str) -> Result<()> {
    let status = response.status;
    ensure!(
        matches!(status, 200 | 201),
        "the server responds to a {operation} with {status}"
    );
    let has_value = String::from_utf8_lossy(&response.body).contains(&format!("\"value\":\"{value}\""));
    ensure!(has_value, "the response to a {operation} has another value");
    Ok(())
}

impl Worker for V2Client {
    async fn step(&mut self) -> Result<Step> {
        let number = self.random.below(self.keys.count);
        match self.kind {
            V2Kind::Get { quorum: true } => self.get(number, "?quorum=true").await?,
            V2Kind::Get { quorum: false } => self.get(number, "").await?,
            V2Kind::Mixed if self.keys.is_read(&mut self.random) => self.get(number, "").await?,
            V2Kind::Mixed | V2Kind::Set => self.set(number).await?,
        }
        Ok(Step::Done)
    }
}
