//! Reads the configuration file. The values have the types of the flags, with two differences that etcd has, too:
//! durations can be integers in nanoseconds, and lists can be YAML lists.

use std::io::ErrorKind;
use std::path::Path;

use quorate_runtime::logging::{Level, Record, plain_io_error};
use quorate_runtime::text_file;

use super::Exit;
use super::experimental_flags::{Renamed, Successor};
use super::flags::{FileKey, Flag, TABLE};
use super::misplaced_keys;
use super::policy::ignored;
use super::settings::{SettingSource, Settings};
use super::value::{Kind, Value, unique};
use super::yaml::{Document, Node};
use quorate_types::url::parse_list;

/// Keys whose value must be a mapping.
const BLOCKS: [&str; 4] = [
    "client-transport-security",
    "peer-transport-security",
    "discovery-config",
    "socket-options",
];

pub(super) fn key_path(flag: &Flag) -> String {
    match flag.file {
        FileKey::Same | FileKey::Nowhere => flag.name.to_owned(),
        FileKey::At(path) => path.join("."),
    }
}

/// The value of a flag, if the file has it in its place.
pub(super) fn node_of(flag: &Flag, document: &Document, root: usize) -> Option<usize> {
    match flag.file {
        FileKey::Nowhere => None,
        FileKey::Same => document.get(root, flag.name),
        FileKey::At(path) => path.iter().try_fold(root, |at, key| document.get(at, key)),
    }
}

/// The keys that no setting has read.
#[derive(Default)]
pub(super) struct Unread {
    /// They are ignored, as in etcd.
    pub unknown: Vec<String>,
    /// See [`misplaced_keys`].
    pub misplaced: Vec<String>,
    /// See [`ignored`].
    pub protections: Vec<String>,
}

/// Reads the file at `path` into `settings`.
pub(super) fn read_file(settings: &mut Settings, path: &Path, notices: &mut Vec<Record>) -> Result<Unread, Exit> {
    let shown = path.display();
    let text = text_file::read(path).map_err(|error| match error.kind() {
        ErrorKind::InvalidData => Exit::refused(format_args!("read {shown}: {error}")),
        _ => Exit::refused(format_args!("open {shown}: {}", plain_io_error(&error))),
    })?;
    read_text(settings, &text, notices).map_err(|problem| match problem {
        Problem::Url { key, reason } => Exit::plain(&format!("unexpected error setting up {key}: {reason}")),
        Problem::Other(reason) => Exit::refused(format_args!("read {shown}: {reason}")),
        Problem::Value(reason) => Exit::refused(reason),
    })
}

enum Problem {
    /// Printed as a plain line, as in etcd.
    Url { key: &'static str, reason: String },
    /// The text names the line in the file.
    Other(String),
    /// The text is the command line's.
    Value(String),
}

fn read_text(settings: &mut Settings, text: &str, notices: &mut Vec<Record>) -> Result<Unread, Problem> {
    let document = Document::parse(text).map_err(Problem::Other)?;
    // etcd starts with such a file, so this is no error.
    for cause in &document.ignored {
        notices.push(
            Record::new(Level::Warn, "a part of the configuration file is ignored").field("cause", cause.as_str()),
        );
    }
    let Some(root) = document.root() else {
        return Ok(Unread::default());
    };
    match document.node(root) {
        Node::Map(_) => {}
        Node::Null => {
            return Ok(Unread {
                misplaced: misplaced_keys::find(&document, root),
                protections: ignored::in_file(&document, root, settings),
                ..Unread::default()
            });
        }
        other => {
            return Err(Problem::Other(format!(
                "expected a mapping of settings, found {}",
                other.kind()
            )));
        }
    }
    for block in BLOCKS {
        let node = document.get(root, block).map(|at| document.node(at));
        if let Some(other) = node.filter(|node| !matches!(node, Node::Map(_) | Node::Null)) {
            return Err(Problem::Other(format!(
                "invalid {block}: expected a mapping, found {}",
                other.kind()
            )));
        }
    }
    for (index, flag) in TABLE.iter().enumerate() {
        let at = node_of(flag, &document, root);
        let Some(at) = at.filter(|at| *document.node(*at) != Node::Null) else {
            continue;
        };
        let value = value_of(flag, &document, at)?;
        settings.set(index, SettingSource::File, value);
        settings.set_line(index, document.line(at));
    }
    let mut unknown = Vec::new();
    find_unknown(&document, root, "", &mut unknown);
    settings
        .renamed
        .extend(unknown.iter().filter_map(|key| renamed_key(&document, root, key)));
    unknown.retain(|key| settings.renamed.iter().all(|renamed| renamed.name != *key));
    Ok(Unread {
        unknown,
        misplaced: misplaced_keys::find(&document, root),
        protections: ignored::in_file(&document, root, settings),
    })
}

/// With an invalid value the key counts as unknown, as in etcd 3.7, so it does not prevent the start.
fn renamed_key(document: &Document, root: usize, key: &str) -> Option<Renamed> {
    let successor = Successor::of(&key.to_ascii_lowercase())?;
    let at = document.get(root, key)?;
    let value = match (successor, document.node(at)) {
        (Successor::Flag(index), _) => value_of(&TABLE[index], document, at).ok()?,
        (Successor::Gate(_), Node::Bool(on)) => Some(Value::Bool(*on)),
        (Successor::Gate(_), _) => return None,
    };
    Some(Renamed {
        name: key.to_owned(),
        successor,
        origin: SettingSource::File,
        value,
    })
}

/// Collects the keys under `map` that no setting uses. Keys with an empty value are left out.
fn find_unknown(document: &Document, map: usize, block: &str, unknown: &mut Vec<String>) {
    let Node::Map(entries) = document.node(map) else {
        return;
    };
    for (name, at) in entries {
        let path = format!("{block}{name}");
        let is_read = |flag: &Flag| flag.file != FileKey::Nowhere && key_path(flag).eq_ignore_ascii_case(&path);
        let is_block = |flag: &Flag| {
            key_path(flag)
                .to_ascii_lowercase()
                .starts_with(&format!("{}.", path.to_ascii_lowercase()))
        };
        match document.node(*at) {
            Node::Null => {}
            Node::Text(text) if text.is_empty() => {}
            _ if TABLE.iter().any(is_read) => {}
            Node::Map(_) if TABLE.iter().any(is_block) => find_unknown(document, *at, &format!("{path}."), unknown),
            _ => unknown.push(path),
        }
    }
}

fn value_of(flag: &Flag, document: &Document, at: usize) -> Result<Option<Value>, Problem> {
    let node = document.node(at);
    let wrong_at = |at: usize, expected: &str| {
        let key = key_path(flag);
        let line = document.line(at);
        Problem::Other(format!(
            "line {line}: {key}: expected {expected}, found {}",
            document.node(at).kind()
        ))
    };
    let wrong = |expected: &str| wrong_at(at, expected);
    let invalid =
        |text: &str, reason: String| Problem::Value(format!("invalid value {text:?} for {}: {reason}", key_path(flag)));
    match (flag.kind, node) {
        (Kind::Size | Kind::IntSize | Kind::UintSize | Kind::List | Kind::Duration, Node::Text(text)) => {
            return flag.kind.parse(text).map_err(|reason| invalid(text, reason));
        }
        // YAML takes its values `on` and `off` for booleans.
        (_, Node::Bool(on)) if flag.name == "console" => {
            return Ok(Some(Value::Text(if *on { "on" } else { "off" }.to_owned())));
        }
        // Anywhere else these letters are more likely a name.
        (Kind::Bool, Node::Text(text)) if matches!(&**text, "y" | "Y" | "n" | "N") => {
            return Ok(Some(Value::Bool(text.eq_ignore_ascii_case("y"))));
        }
        // A list, or a single number.
        (_, Node::Int(number)) if flag.name == "leader-priority" => {
            return Ok(Some(Value::List(vec![number.to_string()])));
        }
        _ => {}
    }
    let value = match flag.kind {
        Kind::Bool => match node {
            Node::Bool(value) => Value::Bool(*value),
            _ => return Err(wrong("true or false")),
        },
        Kind::Int | Kind::IntSize => Value::Int(whole(node).ok_or_else(|| wrong("an integer"))?),
        Kind::Uint | Kind::UintSize => {
            Value::Uint(whole(node).ok_or_else(|| wrong("an integer that is not negative"))?)
        }
        Kind::Uint32 => {
            let value: u32 = whole(node).ok_or_else(|| wrong("an integer from 0 to 4294967295"))?;
            Value::Uint(value.into())
        }
        Kind::Size => Value::Uint(whole(node).ok_or_else(|| wrong("a number of bytes"))?),
        Kind::Duration => Value::Duration(whole(node).ok_or_else(|| wrong("a duration such as 20s, or nanoseconds"))?),
        Kind::List => {
            let Node::List(items) = node else {
                return Err(wrong("a list of strings"));
            };
            let text = |item: &usize| match document.node(*item) {
                Node::Text(text) => Ok(text.clone()),
                _ => Err(wrong_at(*item, "a string as each item")),
            };
            Value::List(unique(
                items.iter().map(text).collect::<Result<Vec<_>, _>>()?.into_iter(),
            ))
        }
        Kind::Urls | Kind::Cors => {
            let Node::Text(text) = node else {
                return Err(wrong("a string, with commas between URLs"));
            };
            if flag.kind == Kind::Cors || text.is_empty() {
                return flag.kind.parse(text).map_err(|reason| invalid(text, reason));
            }
            // etcd prints this key under a wrong name. We keep it, because users search for that text.
            let key = if flag.name == "advertise-client-urls" {
                "advertise-peer-urls"
            } else {
                flag.name
            };
            Value::Urls(parse_list(text).map_err(|reason| Problem::Url { key, reason })?)
        }
        Kind::Text | Kind::ClusterState | Kind::DiscoveryFallback | Kind::V2Deprecation | Kind::Anything => {
            let Node::Text(text) = node else {
                return Err(wrong("a string (put it in quotes)"));
            };
            // The cluster state is validated later, and only for files.
            Value::Text(text.clone())
        }
        Kind::Gates => {
            let Node::Text(text) = node else {
                return Err(wrong("a string (put it in quotes)"));
            };
            return Kind::Gates.parse(text).map_err(Problem::Value);
        }
    };
    Ok(Some(value))
}

/// A number such as 1e3 is accepted as an integer, 5.5 is not.
fn whole<T: TryFrom<i128>>(node: &Node) -> Option<T> {
    match node {
        Node::Int(value) => T::try_from(*value).ok(),
        Node::Float(value) if value.fract() == 0.0 && value.abs() < 9e15 => T::try_from(*value as i128).ok(),
        _ => None,
    }
}
