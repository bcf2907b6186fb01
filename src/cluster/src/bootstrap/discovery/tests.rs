use std::cell::{Cell, RefCell};

use super::*;

/// A discovery service in memory. It fails in the ways that a test wants.
#[derive(Default)]
struct Table {
    size: Option<&'static str>,
    entries: RefCell<Vec<StoredEntry>>,
    marked: RefCell<BTreeSet<String>>,
    /// Members that register while the first one waits.
    late: RefCell<Vec<(&'static str, &'static str)>>,
    /// The next requests are executed, and their responses are lost.
    silent: Cell<usize>,
    pauses: Cell<usize>,
}

impl Table {
    fn of(size: &'static str) -> Self {
        Self {
            size: Some(size),
            ..Self::default()
        }
    }

    fn with(self, id: &str, value: &str) -> Self {
        self.add(id, value);
        self.marked.borrow_mut().insert(id.to_owned());
        self
    }

    fn add(&self, id: &str, value: &str) {
        let mut entries = self.entries.borrow_mut();
        if entries.iter().any(|entry| entry.id == id) {
            return;
        }
        let created = entries.len() as u64 + 1;
        // The order of the response does not matter.
        entries.insert(
            0,
            StoredEntry {
                id: id.to_owned(),
                value: value.to_owned(),
                created,
            },
        );
    }

    fn respond<T>(&self, response: T) -> Result<T, RequestError> {
        match self.silent.get().checked_sub(1) {
            None => Ok(response),
            Some(left) => {
                self.silent.set(left);
                Err(RequestError::Retry("connection reset".to_owned()))
            }
        }
    }
}

impl Service for Table {
    fn location(&self) -> &str {
        "http://discovery/token"
    }

    fn size(&self) -> Result<Option<String>, RequestError> {
        self.respond(self.size.map(str::to_owned))
    }

    fn entries(&self) -> Result<(Vec<StoredEntry>, u64), RequestError> {
        self.respond((self.entries.borrow().clone(), 0))
    }

    fn register(&self, ours: &Entry) -> Result<(), RequestError> {
        self.marked.borrow_mut().insert(ours.id.to_string());
        self.add(&ours.id.to_string(), &ours.value);
        self.respond(())
    }

    fn marked(&self) -> Result<BTreeSet<String>, RequestError> {
        self.respond(self.marked.borrow().clone())
    }

    fn wait(&self, _: u64, _: Duration) -> Result<(), RequestError> {
        if let Some((id, value)) = self.late.borrow_mut().pop() {
            self.add(id, value);
            self.marked.borrow_mut().insert(id.to_owned());
        }
        self.respond(())
    }

    fn pause(&self, _: Duration) {
        self.pauses.set(self.pauses.get() + 1);
    }
}

fn joined(table: &Table) -> Result<String, Error> {
    let ours = Entry {
        id: MemberId(0xa),
        value: "m1=http://m1:2380".to_owned(),
    };
    join(table, &ours)
}

#[test]
fn founders_find_each_other_in_the_order_of_their_entries() {
    let table = Table::of("3").with("f", "m0=http://m0:2380");
    table.late.borrow_mut().push(("b", "m2=http://m2:2380"));
    let all = "m0=http://m0:2380,m1=http://m1:2380,m2=http://m2:2380";
    assert_eq!(joined(&table).unwrap(), all);
    // A member that exited before it had founded the cluster finds its own entry.
    assert_eq!(joined(&table).unwrap(), all);
}

#[test]
fn failed_requests_are_retried() {
    for silent in 1..8 {
        let table = Table::of("1");
        table.silent.set(silent);
        assert_eq!(joined(&table).unwrap(), "m1=http://m1:2380");
        assert!(table.pauses.get() > 0);
        assert_eq!(table.entries.borrow().len(), 1, "{silent}");
    }
}

#[test]
fn a_token_that_can_not_be_used_is_refused() {
    let text = |table: Table| joined(&table).unwrap_err().to_string();
    assert!(text(Table::default()).starts_with("discovery: size key not found: http://discovery/token/_config/size"));
    for size in ["0", "-1", "three", ""] {
        assert!(
            text(Table::of(size)).starts_with("discovery: size key is bad"),
            "{size}"
        );
    }
    let full = text(Table::of("1").with("f", "m0=http://m0:2380"));
    assert!(
        full.starts_with("discovery: cluster is full: 1 other members"),
        "{full}"
    );
    let other = text(Table::of("2").with("a", "other=http://m1:2380"));
    assert!(other.starts_with("discovery: found duplicate id"), "{other}");
    let twice = text(Table::of("2").with("f", "m1=http://m0:2380"));
    assert!(
        twice.starts_with("discovery: found duplicate name: two members are called \"m1\""),
        "{twice}"
    );
}

#[test]
fn members_of_etcd_are_no_founders_here() {
    let table = Table::of("2");
    table.add("f", "m0=http://m0:2380");
    let text = joined(&table).unwrap_err().to_string();
    assert!(
        text.starts_with("discovery: m0=http://m0:2380 runs etcd, not Quorate"),
        "{text}"
    );
}
