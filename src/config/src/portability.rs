//! Finds all settings that one of the two programs would refuse, for a rehearsal. A start ends at the first one.

use std::ops::RangeInclusive;
use std::path::Path;

use quorate_runtime::text_file;
use quorate_types::go;

use super::args::read_args;
use super::flags::{Flag, TABLE, find};
use super::settings::Settings;
use super::value::Kind;
use super::yaml::{Document, Node};

const FLAGS_SINCE_3_5: &str = "\
    backend-bbolt-freelist-type client-cert-file client-key-file enable-log-rotation \
    listen-client-http-urls log-rotation-config-json peer-client-cert-file peer-client-key-file \
    raft-read-timeout raft-write-timeout self-signed-cert-validity socket-reuse-address \
    socket-reuse-port tls-max-version tls-min-version v2-deprecation";
const FLAGS_SINCE_3_6: &str = "\
    bootstrap-defrag-threshold-megabytes compact-hash-check-time compaction-batch-limit \
    compaction-sleep-interval corrupt-check-time discovery-cacert discovery-cert discovery-dial-timeout \
    discovery-endpoints discovery-insecure-skip-tls-verify discovery-insecure-transport \
    discovery-keepalive-time discovery-keepalive-timeout discovery-key discovery-password \
    discovery-request-timeout discovery-token discovery-user distributed-tracing-address \
    distributed-tracing-instance-id distributed-tracing-sampling-rate distributed-tracing-service-name \
    downgrade-check-time enable-distributed-tracing feature-gates log-format max-learners memory-mlock \
    peer-skip-client-san-verification snapshot-catchup-entries warning-apply-duration \
    warning-unary-request-duration watch-progress-notify-interval";

/// A flag with its value, as one or two words of a command line.
struct Argument<'a> {
    words: &'a [String],
    refusal: Option<String>,
}

impl Argument<'_> {
    fn name(&self) -> &str {
        let flag = self.words[0].trim_start_matches('-');
        flag.split('=').next().unwrap_or_default()
    }

    fn value(&self) -> Option<&str> {
        let joined = self.words[0].split_once('=').map(|(_, value)| value);
        joined.or(self.words.get(1).map(String::as_str))
    }
}

fn arguments(mut words: &[String]) -> Vec<Argument<'_>> {
    let refusal = |words: &[String]| match read_args(&mut Settings::new(), words) {
        Ok(None) => None,
        Ok(Some(word)) => Some(format!("{word:?} is not a valid flag")),
        Err(exit) => Some(exit.reason()),
    };
    let mut arguments = Vec::new();
    while let Some(first) = words.first() {
        // The table does not say whether an unknown flag has a value.
        let takes_next = |next: &String| !next.starts_with('-') || refusal(&words[..2]).is_none();
        let has_value = !first.contains('=') && refusal(&words[..1]).is_some() && words.get(1).is_some_and(takes_next);
        let (own, rest) = words.split_at(1 + usize::from(has_value));
        arguments.push(Argument {
            words: own,
            refusal: refusal(own),
        });
        words = rest;
    }
    arguments
}

/// Splits the flags of a command line into the words that Quorate accepts, and the reasons why it refuses the others.
pub fn accepted_by_quorate(words: &[String]) -> (Vec<String>, Vec<String>) {
    let mut accepted = Vec::new();
    let mut refusals = Vec::new();
    for argument in arguments(words) {
        match argument.refusal {
            None => accepted.extend_from_slice(argument.words),
            Some(refusal) => refusals.push(refusal),
        }
    }
    (accepted, refusals)
}

/// The names of the variables that these flags would conflict with.
pub fn variables_of(words: &[String]) -> Vec<String> {
    let arguments = arguments(words);
    let flags = arguments.iter().filter_map(|argument| find(argument.name()));
    flags.map(|index| TABLE[index].env_name()).collect()
}

/// The flags and variables with which no etcd starts. etcd ignores the variables of flags that it lacks.
pub fn refused_by_etcd(words: &[String], variable: impl Fn(&str) -> Option<String>) -> Vec<String> {
    let has_unit = |kind, value: &str| matches!(kind, Kind::IntSize | Kind::UintSize) && go::parse_int(value).is_err();
    let mut refusals = Vec::new();
    for argument in arguments(words) {
        let Some(flag) = find(argument.name()).map(|index| &TABLE[index]) else {
            continue;
        };
        if flag.is_own() {
            refusals.push(format!("etcd has no flag --{}: remove it", flag.name));
        } else if argument.value().is_some_and(|value| has_unit(flag.kind, value)) {
            refusals.push(format!("etcd takes no unit in --{}: give bytes", flag.name));
        }
    }
    for flag in TABLE {
        let name = flag.env_name();
        if variable(&name).is_some_and(|value| !value.is_empty() && has_unit(flag.kind, &value)) {
            refusals.push(format!("etcd takes no unit in {name}: give bytes"));
        }
    }
    let arguments = arguments(words);
    let file = arguments.iter().rfind(|argument| argument.name() == "config-file");
    let file = file.and_then(Argument::value).map(str::to_owned);
    // The caller has loaded the settings, so the file is readable.
    if let Some(Ok(text)) = file
        .or_else(|| variable("ETCD_CONFIG_FILE"))
        .map(|path| text_file::read(Path::new(&path)))
    {
        refusals.extend(refused_in_file(&text));
    }
    refusals
}

/// etcd ignores the keys that it lacks.
fn refused_in_file(text: &str) -> Vec<String> {
    let Ok(document) = Document::parse(text) else {
        return Vec::new();
    };
    let is_text = |name| {
        let at = document.root().and_then(|root| document.get(root, name));
        at.is_some_and(|at| matches!(document.node(at), Node::Text(_)))
    };
    let refusal = |flag: &Flag| match flag.kind {
        Kind::IntSize | Kind::UintSize => Some(format!(
            "etcd takes no unit in the configuration file's {}: give bytes",
            flag.name
        )),
        Kind::Duration => Some(format!(
            "etcd takes no unit in the configuration file's {}: give nanoseconds",
            flag.name
        )),
        Kind::List => Some(format!(
            "etcd takes only a list for the configuration file's {}: put it in [ ]",
            flag.name
        )),
        _ => None,
    };
    let texts = TABLE.iter().filter(|flag| !flag.is_own() && is_text(flag.name));
    texts.filter_map(refusal).collect()
}

/// The flags that only some of etcd 3.4 to 3.7 have, each with those minor versions.
pub fn of_some_versions(words: &[String]) -> Vec<(String, RangeInclusive<u32>)> {
    let versions = |name: &str| match name {
        "enable-v2" => Some(4..=5),
        "discovery" | "discovery-proxy" => Some(4..=6),
        _ if name.starts_with("experimental-") => Some(4..=6),
        _ if FLAGS_SINCE_3_5.split(' ').any(|flag| flag == name) => Some(5..=7),
        _ if FLAGS_SINCE_3_6.split(' ').any(|flag| flag == name) => Some(6..=7),
        _ => None,
    };
    let with_versions = |argument: &Argument<'_>| Some((argument.name().to_owned(), versions(argument.name())?));
    arguments(words).iter().filter_map(with_versions).collect()
}

/// Whether the command line has this flag.
pub fn has_flag(words: &[String], name: &str) -> bool {
    arguments(words).iter().any(|argument| argument.name() == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn each_refused_flag_is_named_and_left_out() {
        let line = "--debug --name a --log-output stdout --quota-backend-bytes -1 --v2-deprecation=not-yet --enable-v2";
        let (accepted, refusals) = accepted_by_quorate(&words(line));
        assert_eq!(accepted, words("--name a --quota-backend-bytes -1 --enable-v2"));
        let expected = [
            "flag provided but not defined: -debug",
            "flag provided but not defined: -log-output",
            r#"invalid value "not-yet" for flag -v2-deprecation: invalid value "not-yet""#,
        ];
        assert_eq!(refusals, expected);
    }

    #[test]
    fn etcd_refuses_a_unit_in_its_file() {
        let refusals = refused_in_file("quota-backend-bytes: 8Gi\nmax-request-bytes: 9\nmemory-limit: 1Gi");
        let expected = "etcd takes no unit in the configuration file's quota-backend-bytes: give bytes";
        assert_eq!(refusals, [expected]);
        assert_eq!(refused_in_file("log-outputs: stderr").len(), 1);
        assert_eq!(refused_in_file("grpc-keepalive-timeout: 5s").len(), 1);
        assert_eq!(refused_in_file("log-outputs: [stderr]"), [""; 0]);
    }

    #[test]
    fn a_flag_of_some_versions_is_named_with_them() {
        let found = of_some_versions(&words("--name a --enable-v2 --max-learners 2"));
        assert_eq!(
            found,
            [("enable-v2".to_owned(), 4..=5), ("max-learners".to_owned(), 6..=7)]
        );
        for name in FLAGS_SINCE_3_5.split(' ').chain(FLAGS_SINCE_3_6.split(' ')) {
            assert!(find(name).is_some(), "{name}");
        }
    }

    #[test]
    fn etcd_refuses_our_flags_and_our_units() {
        let line = "--memory-limit 1Gi --require-tls --name=a --quota-backend-bytes=8Gi --max-txn-ops 9";
        let variable = |name: &str| {
            name.ends_with("_BYTES")
                .then(|| "2Mi".to_owned())
                .filter(|_| name.contains("MAX"))
        };
        let expected = [
            "etcd has no flag --memory-limit: remove it",
            "etcd has no flag --require-tls: remove it",
            "etcd takes no unit in --quota-backend-bytes: give bytes",
            "etcd takes no unit in ETCD_MAX_REQUEST_BYTES: give bytes",
        ];
        assert_eq!(refused_by_etcd(&words(line), variable), expected);
    }
}
