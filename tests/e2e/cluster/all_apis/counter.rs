//! A counter that clients of an HTTP API read and increment with compare-and-swap, and the check of its history.
//!
//! The history is linearizable if no two increments gave the same value, no operation saw less than one that had ended
//! before it began, and the counter rose by no more than the increments that may have been applied.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use quorate_kit::cluster::LIMIT;
use quorate_kit::wait::until;
use quorate_kit::{Cluster, http};
use serde_json::{Value, json};

const PAUSE: Duration = Duration::from_millis(60);
const KEY: &str = "counter";

#[derive(Clone, Copy, Debug)]
pub enum Api {
    V2,
    Gateway,
}

pub struct Counter {
    api: Api,
    member: SocketAddr,
    first: u64,
    history: Arc<History>,
    clients: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct History {
    stop: AtomicBool,
    /// The highest value of any completed operation.
    seen: AtomicU64,
    /// The values that acknowledged increments gave.
    written: Mutex<BTreeSet<u64>>,
    /// Increments with an unknown outcome.
    unknown: AtomicU64,
    responses: AtomicU64,
}

impl Counter {
    /// Starts one client for each member.
    pub fn start(cluster: &Cluster, api: Api) -> Self {
        let member = cluster[0].address();
        let first = until("the counter's value", LIMIT, || api.read(member));
        let history = Arc::new(History::default());
        history.seen.store(first, Ordering::SeqCst);
        let client = |at: usize| {
            let member = cluster[at].address();
            let history = Arc::clone(&history);
            thread::spawn(move || {
                while !history.stop.load(Ordering::SeqCst) {
                    history.increment(api, member);
                    thread::sleep(PAUSE);
                }
            })
        };
        let clients = cluster.members().into_iter().map(client).collect();
        Self {
            api,
            member,
            first,
            history,
            clients,
        }
    }

    /// Stops the clients and checks the end of the history. Returns the number of responses.
    pub fn check(self) -> u64 {
        let Self { api, history, .. } = self;
        history.stop.store(true, Ordering::SeqCst);
        self.clients.into_iter().for_each(|client| client.join().unwrap());
        let last = until("the counter's value", LIMIT, || api.read(self.member));
        let acknowledged = history.written.lock().unwrap().len() as u64;
        // An increment of the round before, whose outcome was unknown, may have been applied once in this one.
        let possible = acknowledged + history.unknown.load(Ordering::SeqCst) + 1;
        assert!(last >= history.seen.load(Ordering::SeqCst), "{api:?} lost a write");
        assert!(
            (acknowledged..=possible).contains(&(last - self.first)),
            "{api:?}: from {} to {last} with {acknowledged} to {possible} increments",
            self.first
        );
        history.responses.load(Ordering::SeqCst)
    }
}

impl History {
    fn increment(&self, api: Api, member: SocketAddr) {
        let before = self.seen.load(Ordering::SeqCst);
        let Some(value) = api.read(member) else { return };
        assert!(value >= before, "{api:?} read {value} after {before}");
        self.seen.fetch_max(value, Ordering::SeqCst);
        let Some(swapped) = api.swap(member, value) else {
            self.unknown.fetch_add(1, Ordering::SeqCst);
            return;
        };
        let is_new = !swapped || self.written.lock().unwrap().insert(value + 1);
        assert!(is_new, "{api:?}: two increments of {value}");
        // A failed compare shows that another client has incremented it.
        self.seen.fetch_max(value + 1, Ordering::SeqCst);
        self.responses.fetch_add(2, Ordering::SeqCst);
    }
}

impl Api {
    /// A missing counter is 0. `None`: the request failed.
    fn read(self, member: SocketAddr) -> Option<u64> {
        let text = match self {
            Self::V2 => match call(member, "GET", &format!("/v2/keys/{KEY}?quorum=true"), &Value::Null)? {
                (200, found) => found["node"]["value"].as_str().unwrap().to_owned(),
                (404, _) => return Some(0),
                _ => return None,
            },
            Self::Gateway => {
                let response = call(member, "POST", "/v3/kv/range", &json!({"key": encode(KEY)}));
                let (_, found) = response.filter(|(status, _)| *status == 200)?;
                let Some(value) = found["kvs"][0]["value"].as_str() else {
                    return Some(0);
                };
                String::from_utf8(BASE64_STANDARD.decode(value).unwrap()).unwrap()
            }
        };
        Some(text.parse().unwrap())
    }

    /// Increments the counter if it is `value`. `None`: the outcome is unknown.
    fn swap(self, member: SocketAddr, value: u64) -> Option<bool> {
        match self {
            Self::V2 => {
                let condition = match value {
                    0 => "prevExist=false".to_owned(),
                    _ => format!("prevValue={value}"),
                };
                let path = format!("/v2/keys/{KEY}?value={}&{condition}", value + 1);
                match call(member, "PUT", &path, &Value::Null)?.0 {
                    200 | 201 => Some(true),
                    412 => Some(false),
                    _ => None,
                }
            }
            Self::Gateway => {
                let txn = json!({
                    "compare": [{"key": encode(KEY), "target": "VERSION", "version": value}],
                    "success": [{"request_put": {"key": encode(KEY), "value": encode(&(value + 1).to_string())}}],
                });
                let (status, response) = call(member, "POST", "/v3/kv/txn", &txn)?;
                (status == 200).then(|| response["succeeded"] == true)
            }
        }
    }
}

fn encode(text: &str) -> String {
    BASE64_STANDARD.encode(text)
}

fn call(member: SocketAddr, method: &str, path: &str, body: &Value) -> Option<(u16, Value)> {
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let response = http::request(member, method, path, &[], body.as_bytes()).ok()?;
    Some((response.status, serde_json::from_slice(&response.body).ok()?))
}
