//! `get`, `put`, `del` and `compaction`.

use std::ffi::OsString;
use std::io::Read;
use std::time::Duration;

use clap::Args;
use quorate_client::{Client, Status};
use quorate_types::go;
use quorate_types::key_range::prefix_end;
use quorate_types::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_types::proto::etcdserverpb::*;
use quorate_types::proto::mvccpb::KeyValue;

use super::output::{Format, Show, Text, quoted};
use super::{Session, bytes, one};
use crate::common::json::{self, Object};
use crate::common::{BAD_FEATURE, CommandResult, FAILED, Failure};

const PREFIX_AND_FROM_KEY: &str = "`--prefix` and `--from-key` cannot be set at the same time, choose one";
const TOO_MANY_ARGUMENTS: &str = "too many arguments, only accept one argument when `--prefix` or `--from-key` is set";

/// How long a delete of a range can be interrupted.
const WARNING_TIME: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub struct Get {
    #[arg(value_name = "KEY [RANGE_END]")]
    keys: Vec<OsString>,
    /// l: ask the quorum; s: read what one member has
    #[arg(long, default_value = "l")]
    consistency: String,
    /// ASCEND or DESCEND
    #[arg(long, default_value = "")]
    order: String,
    /// CREATE, KEY, MODIFY, VALUE or VERSION
    #[arg(long, default_value = "")]
    sort_by: String,
    /// Most keys to return
    #[arg(long, default_value_t = 0)]
    limit: i64,
    /// Get all keys that begin with KEY
    #[arg(long)]
    prefix: bool,
    /// Get KEY and all keys after it
    #[arg(long)]
    from_key: bool,
    /// The revision to read
    #[arg(long, default_value_t = 0)]
    rev: i64,
    /// Let the server send a long response in parts
    #[arg(long)]
    stream: bool,
    /// Leave the values out
    #[arg(long)]
    keys_only: bool,
    /// Only count the keys. Goes with --write-out=fields
    #[arg(long)]
    count_only: bool,
    /// Leave the keys out. Goes with --write-out=simple
    #[arg(long)]
    print_value_only: bool,
    #[arg(long, default_value_t = 0, hide = true)]
    min_create_rev: i64,
    #[arg(long, default_value_t = 0, hide = true)]
    max_create_rev: i64,
    #[arg(long, default_value_t = 0, hide = true)]
    min_mod_rev: i64,
    #[arg(long, default_value_t = 0, hide = true)]
    max_mod_rev: i64,
}

#[derive(Debug, Args)]
pub struct Put {
    /// Without VALUE, the value is all of standard input
    #[arg(value_name = "KEY [VALUE]")]
    words: Vec<OsString>,
    /// Delete the key when this lease ends
    #[arg(long, default_value = "0", value_name = "ID")]
    lease: String,
    /// Show what the key was before
    #[arg(long)]
    prev_kv: bool,
    /// Keep the value
    #[arg(long)]
    ignore_value: bool,
    /// Keep the lease
    #[arg(long)]
    ignore_lease: bool,
}

#[derive(Debug, Args)]
pub struct Del {
    #[arg(value_name = "KEY [RANGE_END]")]
    keys: Vec<OsString>,
    /// Delete all keys that begin with KEY
    #[arg(long)]
    prefix: bool,
    /// Delete KEY and all keys after it
    #[arg(long)]
    from_key: bool,
    /// Show the deleted keys
    #[arg(long)]
    prev_kv: bool,
    /// Delete a range at once, without the time to think again
    #[arg(long)]
    range: bool,
}

#[derive(Debug, Args)]
pub struct Compaction {
    revision: Vec<OsString>,
    /// Wait until the history is removed from the disk
    #[arg(long)]
    physical: bool,
}

/// Whether reads may be served by one member.
pub fn is_serializable(consistency: &str) -> Result<bool, Failure> {
    match consistency {
        "l" => Ok(false),
        "s" => Ok(true),
        other => Err(Failure::new(BAD_FEATURE, format!("unknown consistency flag {other:?}"))),
    }
}

/// The fields `key` and `range_end` of a request.
pub fn range(keys: &[OsString], prefix: bool, from_key: bool) -> Result<(Vec<u8>, Vec<u8>), Failure> {
    let key = bytes(&keys[0]);
    if keys.len() > 1 && (prefix || from_key) {
        return Err(Failure::args(TOO_MANY_ARGUMENTS));
    }
    Ok(match keys.get(1) {
        Some(end) => (key, bytes(end)),
        None if key.is_empty() && (prefix || from_key) => (vec![0], vec![0]),
        None if prefix => {
            let end = prefix_end(&key);
            (key, end)
        }
        None if from_key => (key, vec![0]),
        None => (key, Vec::new()),
    })
}

impl Get {
    pub fn request(&self) -> Result<RangeRequest, Failure> {
        if self.keys.is_empty() {
            let text = "get command needs one argument as key and an optional argument as range_end";
            return Err(Failure::args(text));
        }
        if self.prefix && self.from_key {
            return Err(Failure::args(PREFIX_AND_FROM_KEY));
        }
        if self.keys_only && self.count_only {
            let text = "`--keys-only` and `--count-only` cannot be set at the same time, choose one";
            return Err(Failure::args(text));
        }
        let serializable = is_serializable(&self.consistency)?;
        let (key, range_end) = range(&self.keys, self.prefix, self.from_key)?;
        let order = match &self.order.to_uppercase()[..] {
            "" => SortOrder::None,
            "ASCEND" => SortOrder::Ascend,
            "DESCEND" => SortOrder::Descend,
            _ => return Err(Failure::new(BAD_FEATURE, format!("bad sort order {}", self.order))),
        };
        let target = match &self.sort_by.to_uppercase()[..] {
            "" | "KEY" => SortTarget::Key,
            "CREATE" => SortTarget::Create,
            "MODIFY" => SortTarget::Mod,
            "VALUE" => SortTarget::Value,
            "VERSION" => SortTarget::Version,
            _ => return Err(Failure::new(BAD_FEATURE, format!("bad sort target {}", self.sort_by))),
        };
        // As etcd's client, because keys come in ascending order anyway.
        let order = match (order, target) {
            (SortOrder::Ascend, SortTarget::Key) => SortOrder::None,
            (order, _) => order,
        };
        for (kind, min, max) in [
            ("Create", self.min_create_rev, self.max_create_rev),
            ("Mod", self.min_mod_rev, self.max_mod_rev),
        ] {
            if max > 0 && min > max {
                return Err(Failure::new(
                    BAD_FEATURE,
                    format!("getMin{kind}Rev(={min}) > getMax{kind}Rev(={max})"),
                ));
            }
        }
        Ok(RangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            limit: self.limit,
            revision: self.rev.max(0),
            sort_order: order as i32,
            sort_target: target as i32,
            serializable,
            keys_only: self.keys_only,
            count_only: self.count_only,
            min_create_revision: self.min_create_rev.max(0),
            max_create_revision: self.max_create_rev.max(0),
            min_mod_revision: self.min_mod_rev.max(0),
            max_mod_revision: self.max_mod_rev.max(0),
        })
    }

    pub async fn run(self, session: Session<'_>) -> CommandResult {
        let request = self.request()?;
        let client = session.client().await?.clone();
        let response = if self.stream {
            range_stream(&client, request).await?
        } else {
            client.send(request).await?
        };
        let format = session.printer.format;
        if self.count_only && format != Format::Fields {
            return Err(Failure::args("--count-only is only for `--write-out=fields`"));
        }
        if !self.print_value_only {
            return session.printer.show(&response, session.out);
        }
        if format != Format::Simple {
            return Err(Failure::args("print-value-only is only for `--write-out=simple`"));
        }
        let values = Values(response.kvs);
        session.printer.show_list(&values, None, session.out)
    }
}

/// Puts the parts of a response together.
async fn range_stream(client: &Client, request: RangeRequest) -> Result<RangeResponse, Status> {
    let mut parts = client.stream(request).await?;
    let mut whole = RangeResponse::default();
    while let Some(part) = parts.message().await? {
        let part = part.range_response.unwrap_or_default();
        whole.header = part.header.or(whole.header);
        whole.kvs.extend(part.kvs);
        whole.more |= part.more;
        whole.count = whole.count.max(part.count);
    }
    Ok(whole)
}

/// The values of a response without their keys.
struct Values(Vec<KeyValue>);

impl Show for Values {
    fn simple(&self, text: &mut Text) {
        self.0.iter().for_each(|pair| text.bytes(&pair.value));
    }

    fn json(&self, _: bool) -> String {
        json::array(self.0.iter().map(|pair| json::base64(&pair.value)))
    }
}

impl Put {
    /// `script`: the request stands in a transaction, whose script is in standard input.
    pub fn request(&self, script: bool) -> Result<PutRequest, Failure> {
        let missing = || Failure::args("put command needs 1 argument and input from stdin or 2 arguments");
        let key = self.words.first().ok_or_else(missing)?;
        let value = match (self.ignore_value, self.words.get(1)) {
            (true, Some(_)) => {
                let text = "put command needs only 1 argument when 'ignore-value' is set";
                return Err(Failure::args(text));
            }
            (true, None) => Vec::new(),
            (false, Some(value)) => bytes(value),
            (false, None) if script => return Err(missing()),
            (false, None) => {
                let mut value = Vec::new();
                std::io::stdin().read_to_end(&mut value)?;
                Some(value).filter(|value| !value.is_empty()).ok_or_else(missing)?
            }
        };
        let lease = super::lease::id(&self.lease)
            .map_err(|error| Failure::args(format!("bad lease ID ({error}), expecting ID in Hex")))?;
        Ok(PutRequest {
            key: bytes(key).into(),
            value: value.into(),
            lease,
            prev_kv: self.prev_kv,
            ignore_value: self.ignore_value,
            ignore_lease: self.ignore_lease,
        })
    }

    pub async fn run(self, session: Session<'_>) -> CommandResult {
        let request = self.request(false)?;
        let response = session.send(request).await?;
        session.printer.show(&response, session.out)
    }
}

impl Del {
    pub fn request(&self) -> Result<DeleteRangeRequest, Failure> {
        if self.keys.is_empty() || self.keys.len() > 2 {
            let text = "del command needs one argument as key and an optional argument as range_end";
            return Err(Failure::args(text));
        }
        if self.prefix && self.from_key {
            return Err(Failure::args(PREFIX_AND_FROM_KEY));
        }
        let (key, range_end) = range(&self.keys, self.prefix, self.from_key)?;
        Ok(DeleteRangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            prev_kv: self.prev_kv,
        })
    }

    pub async fn run(self, session: Session<'_>) -> CommandResult {
        let request = self.request()?;
        if self.keys.len() == 2 && !self.range {
            writeln!(
                session.err,
                "Warning: Keys between {} and {} will be deleted. Please interrupt the command within next 2 seconds to \
                 cancel. You can provide `--range` flag to avoid the delay.",
                quoted(&request.key),
                quoted(&request.range_end)
            )?;
            tokio::time::sleep(WARNING_TIME).await;
        }
        let response = session.send(request).await?;
        session.printer.show(&response, session.out)
    }
}

impl Compaction {
    pub async fn run(self, session: Session<'_>) -> CommandResult {
        let revision = one(&self.revision, "compaction command needs 1 argument")?;
        let revision = go::parse_decimal(&revision).map_err(|error| {
            let text = format!("strconv.ParseInt: parsing {revision:?}: {}", error.text());
            Failure::new(FAILED, text)
        })?;
        let request = CompactionRequest {
            revision,
            physical: self.physical,
        };
        session.send(request).await?;
        Ok(writeln!(session.out, "compacted revision {revision}")?)
    }
}

impl Show for RangeResponse {
    fn simple(&self, text: &mut Text) {
        self.kvs.iter().for_each(|pair| text.pair(pair));
    }

    fn fields(&self, text: &mut Text) -> bool {
        text.header(self.header);
        self.kvs.iter().for_each(|pair| text.pair_fields("", pair));
        text.field("More", self.more);
        text.field("Count", self.count);
        true
    }

    fn json(&self, _: bool) -> String {
        Object::default()
            .header(self.header)
            .list("kvs", self.kvs.iter().map(json::pair))
            .flag("more", self.more)
            .number("count", self.count)
            .end()
    }
}

impl Show for PutResponse {
    fn simple(&self, text: &mut Text) {
        text.line("OK");
        self.prev_kv.iter().for_each(|pair| text.pair(pair));
    }

    fn fields(&self, text: &mut Text) -> bool {
        text.header(self.header);
        self.prev_kv.iter().for_each(|pair| text.pair_fields("Prev", pair));
        true
    }

    fn json(&self, _: bool) -> String {
        let before = self.prev_kv.as_ref().map(json::pair);
        Object::default().header(self.header).optional("prev_kv", before).end()
    }
}

impl Show for DeleteRangeResponse {
    fn simple(&self, text: &mut Text) {
        text.line(self.deleted.to_string());
        self.prev_kvs.iter().for_each(|pair| text.pair(pair));
    }

    fn fields(&self, text: &mut Text) -> bool {
        text.header(self.header);
        text.field("Deleted", self.deleted);
        self.prev_kvs.iter().for_each(|pair| text.pair_fields("Prev", pair));
        true
    }

    fn json(&self, _: bool) -> String {
        Object::default()
            .header(self.header)
            .number("deleted", self.deleted)
            .list("prev_kvs", self.prev_kvs.iter().map(json::pair))
            .end()
    }
}
