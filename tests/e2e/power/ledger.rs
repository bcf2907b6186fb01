//! Large values that outlive the cuts. They fill log segments, and give snapshots and defragmentations work. Copies of
//! the cluster are checked against them too.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_kit::Client;
use quorate_kit::background::{handle, wait_for};
use quorate_kit::check::Violation;
use tokio::task::JoinHandle;

use crate::support::{noise, prefix};

const PREFIX: &str = "ledger/";
const KEYS: usize = 100;
const VALUE_BYTES: usize = 30_000;
const PAUSE: Duration = Duration::from_millis(10);

/// Writes are numbered, and go to the keys in turn.
#[derive(Clone)]
pub struct Ledger(Arc<Mutex<Acknowledged>>);

/// What the cluster had promised at one moment.
#[derive(Clone)]
pub struct Acknowledged {
    /// The last acknowledged write of each key.
    numbers: [usize; KEYS],
    sent: usize,
}

/// Stops writing on drop.
pub struct Writer(JoinHandle<()>);

impl Ledger {
    /// Writes every key once.
    pub fn fill(client: Client) -> Self {
        let ledger = Self(Arc::new(Mutex::new(Acknowledged {
            numbers: [0; KEYS],
            sent: 0,
        })));
        wait_for(async move {
            for _ in 0..KEYS {
                ledger.write(&client).await.unwrap();
            }
            ledger
        })
    }

    /// Writes until a request fails. That one may still be applied, so a later one could be overwritten.
    pub fn keep_writing(&self, client: Client) -> Writer {
        let ledger = self.clone();
        Writer(handle().spawn(async move {
            while ledger.write(&client).await.is_ok() {
                tokio::time::sleep(PAUSE).await;
            }
        }))
    }

    pub fn acknowledged(&self) -> Acknowledged {
        self.0.lock().unwrap().clone()
    }

    async fn write(&self, client: &Client) -> Result<(), tonic::Status> {
        let number = {
            let mut state = self.0.lock().unwrap();
            state.sent += 1;
            state.sent
        };
        client.put(key(number), value(number)).await?;
        self.0.lock().unwrap().numbers[number % KEYS] = number;
        Ok(())
    }
}

impl Acknowledged {
    /// Checks that each key has its acknowledged value or a later one, and that the value is whole.
    pub fn check(&self, client: Client) -> Result<(), Violation> {
        let found = wait_for(async move { client.range(&prefix(PREFIX)).await }).unwrap();
        for acknowledged in self.numbers {
            let key = key(acknowledged);
            let kv = found.kvs.iter().find(|kv| kv.key == key);
            let number = kv.and_then(|kv| kv.value.first_chunk().copied().map(usize::from_le_bytes));
            let Some(number) = number.filter(|number| *number >= acknowledged) else {
                return Err(Violation(format!(
                    "an acknowledged write is lost: {key} has write {number:?} instead of {acknowledged}"
                )));
            };
            if number % KEYS != acknowledged % KEYS || kv.is_some_and(|kv| kv.value != value(number)) {
                return Err(Violation(format!("{key} has a value that was never written")));
            }
        }
        Ok(())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.0.abort();
    }
}

fn key(number: usize) -> String {
    format!("{PREFIX}{}", number % KEYS)
}

/// The number, repeated, so that a page of another write shows. Noise in the second half keeps that from shrinking.
fn value(number: usize) -> Vec<u8> {
    let mut value = number.to_le_bytes().repeat(VALUE_BYTES / size_of::<usize>());
    for (byte, noise) in value.iter_mut().rev().zip(noise(VALUE_BYTES / 2).bytes()) {
        *byte ^= noise;
    }
    value
}
