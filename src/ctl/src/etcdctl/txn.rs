//! `txn`: a transaction from a script in standard input.
//!
//! ```text
//! mod("key") > "0"          conditions
//!                           an empty line ends each part
//! put key "new value"       if all conditions are true
//!
//! get key                   if one is not
//!
//! ```

use std::ffi::OsString;
use std::io;

use clap::{Args, CommandFactory, Parser, Subcommand};
use quorate_types::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_types::proto::etcdserverpb::response_op::Response;
use quorate_types::proto::etcdserverpb::*;

use super::Session;
use super::kv::{Del, Get, Put};
use super::output::{Show, Text};
use crate::common::json::Object;
use crate::common::{BAD_INPUT, CommandResult, Dialect, Failure};
use crate::{go_flags, text_file};

#[derive(Debug, Args)]
pub struct Txn {
    #[arg(hide = true)]
    words: Vec<OsString>,
    /// Say which part of the transaction comes next
    #[arg(short, long)]
    interactive: bool,
}

/// A request within the script.
#[derive(Debug, Parser)]
#[command(
    no_binary_name = true,
    disable_help_flag = true,
    args_override_self = true,
    infer_subcommands = true
)]
struct Line {
    #[command(subcommand)]
    request: Op,
}

#[derive(Debug, Subcommand)]
enum Op {
    Get(Get),
    Put(Put),
    Del(Del),
}

impl Txn {
    pub async fn run(self, session: Session<'_>) -> CommandResult {
        if !self.words.is_empty() {
            return Err(Failure::args("txn command does not accept argument"));
        }
        let client = session.client().await?.clone();
        let mut part = |title: &str| -> Result<Vec<String>, Failure> {
            if self.interactive {
                writeln!(session.out, "{title}")?;
                session.out.flush()?;
            }
            lines(text_file::stdin_lines(), session.dialect)
        };
        let compare = part("compares:")?
            .iter()
            .map(|line| condition(line))
            .collect::<Result<_, _>>()?;
        let success = part("success requests (get, put, del):")?;
        let success = success.iter().map(|line| request(line)).collect::<Result<_, _>>()?;
        let failure = part("failure requests (get, put, del):")?;
        let failure = failure.iter().map(|line| request(line)).collect::<Result<_, _>>()?;
        let response = client
            .send(TxnRequest {
                compare,
                success,
                failure,
            })
            .await?;
        session.printer.show(&response, session.out)
    }
}

fn bad_input(text: impl Into<String>) -> Failure {
    Failure::new(BAD_INPUT, text)
}

/// The lines up to the next empty one.
fn lines(mut input: impl Iterator<Item = io::Result<String>>, dialect: Dialect) -> Result<Vec<String>, Failure> {
    let mut lines = Vec::new();
    loop {
        let line = input.next().transpose().map_err(|error| bad_input(error.to_string()))?;
        let line = line.unwrap_or_default();
        if !line.ends_with('\n') {
            return Err(bad_input(match dialect {
                Dialect::Quoratectl => "EOF: end each of the three parts of the transaction with an empty line",
                Dialect::Etcdctl => "EOF",
            }));
        }
        match line.trim() {
            "" => return Ok(lines),
            text => lines.push(text.to_owned()),
        }
    }
}

/// Reads a condition such as `mod("key") > "0"`.
fn condition(line: &str) -> Result<Compare, Failure> {
    let malformed = || bad_input(format!("malformed comparison: {line}"));
    let unknown = |what: &str, word: &str| bad_input(format!("malformed comparison: {line} (unknown {what} {word})"));
    let invalid = || bad_input(format!("invalid txn compare request: {line}"));
    let (target, rest) = line.split_once('(').ok_or_else(malformed)?;
    let (key, rest) = quorate_types::go::unquote(rest.trim_start()).ok_or_else(malformed)?;
    let rest = rest.strip_prefix(')').ok_or_else(malformed)?;
    let (sign, rest) = rest
        .trim_start()
        .split_once(char::is_whitespace)
        .ok_or_else(malformed)?;
    let (value, _) = quorate_types::go::unquote(rest.trim_start()).ok_or_else(malformed)?;
    let result = match sign {
        "=" => CompareResult::Equal,
        "!=" => CompareResult::NotEqual,
        ">" => CompareResult::Greater,
        "<" => CompareResult::Less,
        _ => return Err(unknown("operator", sign)),
    };
    let text = std::str::from_utf8(&value).ok();
    let number = || text.and_then(|text| text.parse::<i64>().ok()).ok_or_else(invalid);
    let (target, value) = match target {
        "ver" | "version" => (CompareTarget::Version, TargetUnion::Version(number()?)),
        "c" | "create" => (CompareTarget::Create, TargetUnion::CreateRevision(number()?)),
        "m" | "mod" => (CompareTarget::Mod, TargetUnion::ModRevision(number()?)),
        "val" | "value" => (CompareTarget::Value, TargetUnion::Value(value.clone().into())),
        "lease" => {
            let lease = text.and_then(|text| super::lease::id(text).ok()).ok_or_else(invalid)?;
            (CompareTarget::Lease, TargetUnion::Lease(lease))
        }
        _ => return Err(unknown("target", target)),
    };
    Ok(Compare {
        result: result as i32,
        target: target as i32,
        key: key.into(),
        target_union: Some(value),
        ..Default::default()
    })
}

/// Reads a request such as `put key "value"`, with the flags of the command.
fn request(line: &str) -> Result<RequestOp, Failure> {
    let words = split(line).ok_or_else(|| bad_input(format!("invalid txn request: {line}")))?;
    if words.len() < 2 {
        return Err(bad_input(format!("invalid txn compare request: {line}")));
    }
    // The parser of switches expects a name before the command.
    let words = std::iter::once(OsString::new()).chain(words).collect::<Vec<_>>();
    let words = go_flags::resolve(&words, &Line::command()).map_err(bad_input)?;
    let parsed = Line::try_parse_from(&words[1..]).map_err(|_| bad_input(format!("invalid txn request: {line}")))?;
    Ok(match parsed.request {
        Op::Get(get) => get.request()?.into(),
        Op::Put(put) => put.request(true)?.into(),
        Op::Del(del) => del.request()?.into(),
    })
}

/// Splits a line into words at ASCII spaces. Those in single quotes stand as they are, those in double quotes have
/// Go's escapes.
pub fn split(line: &str) -> Option<Vec<OsString>> {
    let mut words = Vec::new();
    let mut rest = line.trim_ascii_start();
    while !rest.is_empty() {
        let (word, after) = if let Some(quoted) = rest.strip_prefix('\'') {
            let (word, after) = quoted.split_once('\'')?;
            (word.as_bytes().to_vec(), after)
        } else if rest.starts_with('"') {
            quorate_types::go::unquote(rest)?
        } else {
            let end = rest
                .find(|letter: char| letter.is_ascii_whitespace())
                .unwrap_or(rest.len());
            (rest.as_bytes()[..end].to_vec(), &rest[end..])
        };
        words.push(std::os::unix::ffi::OsStringExt::from_vec(word));
        rest = after.trim_ascii_start();
    }
    Some(words)
}

/// The response to one request of a transaction, and its name in JSON.
fn inner_response(response: &ResponseOp) -> Option<(&'static str, &dyn Show)> {
    match response.response.as_ref()? {
        Response::ResponseRange(inner) => Some(("response_range", inner)),
        Response::ResponsePut(inner) => Some(("response_put", inner)),
        Response::ResponseDeleteRange(inner) => Some(("response_delete_range", inner)),
        Response::ResponseTxn(inner) => Some(("response_txn", inner)),
    }
}

impl Show for TxnResponse {
    fn simple(&self, text: &mut Text) {
        text.line(if self.succeeded { "SUCCESS" } else { "FAILURE" });
        for response in &self.responses {
            text.line("");
            if let Some((_, inner)) = inner_response(response) {
                inner.simple(text);
            }
        }
    }

    fn fields(&self, text: &mut Text) -> bool {
        text.header(self.header);
        text.field("Succeeded", self.succeeded);
        let mut parts = self.responses.iter().filter_map(inner_response);
        parts.all(|(_, inner)| inner.fields(text))
    }

    fn json(&self, hex: bool) -> String {
        let responses = self.responses.iter().map(|response| {
            let json = match inner_response(response) {
                Some((name, inner)) => Object::default().raw(name, inner.json(hex)),
                None => Object::default(),
            };
            Object::default().raw("Response", json.end()).end()
        });
        Object::default()
            .header(self.header)
            .flag("succeeded", self.succeeded)
            .list("responses", responses)
            .end()
    }
}

#[cfg(test)]
mod tests {
    use quorate_types::proto::etcdserverpb::request_op::Request;

    use super::*;

    #[test]
    fn conditions_are_read() {
        let compare = condition(r#"val("a\tb") != "x \"y\"""#).unwrap();
        assert_eq!(
            (&compare.key[..], compare.result),
            (&b"a\tb"[..], CompareResult::NotEqual as i32)
        );
        assert_eq!(compare.target_union, Some(TargetUnion::Value("x \"y\"".into())));
        for (wrong, text) in [
            ("mod(a) = \"1\"", "malformed comparison: mod(a) = \"1\""),
            ("mod(\"a\") = \"x\"", "invalid txn compare request: mod(\"a\") = \"x\""),
            (
                "xyz(\"a\") = \"1\"",
                "malformed comparison: xyz(\"a\") = \"1\" (unknown target xyz)",
            ),
            (
                "mod(\"a\") ~ \"1\"",
                "malformed comparison: mod(\"a\") ~ \"1\" (unknown operator ~)",
            ),
        ] {
            let failure = condition(wrong).unwrap_err();
            assert_eq!((failure.code, &failure.text[..]), (BAD_INPUT, text));
        }
    }

    #[test]
    fn requests_have_the_flags_of_their_commands() {
        let Some(Request::RequestPut(put)) = request(r#"put 'a b' "\x41\u00e9\101" --prev-kv"#).unwrap().request else {
            panic!("it is a put");
        };
        assert_eq!(
            (&put.key[..], &put.value[..], put.prev_kv),
            (&b"a b"[..], "AéA".as_bytes(), true)
        );
        for wrong in ["get", "nope a", "put a", "put \"a", "get --nope a"] {
            assert!(request(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_part_ends_with_an_empty_line() {
        let mut input = ["get a\n", "  put b c  \n", "\n", "rest"]
            .map(|line| Ok(line.to_owned()))
            .into_iter();
        assert_eq!(lines(&mut input, Dialect::Etcdctl).unwrap(), ["get a", "put b c"]);
        assert_eq!(lines(&mut input, Dialect::Etcdctl).unwrap_err().text, "EOF");
        let explained = lines(&mut input, Dialect::Quoratectl).unwrap_err().text;
        assert!(explained.contains("an empty line"), "{explained}");
    }
}
