//! Finds the protections that are requested where nothing reads them: in a wrong variable, under a wrong key of the
//! configuration file, or in the flags and variables that the file replaces. A request is harmless if the right setting has
//! one too.

use std::collections::BTreeSet;
use std::ffi::OsString;

use crate::file::{key_path, node_of};
use crate::flags::{FileKey, Flag, Section, TABLE};
use crate::misplaced_keys::{has_value, spelling_distance, walk};
use crate::settings::Settings;
use crate::yaml::{Document, Node};

/// The flags among those for TLS and HTTP access that close nothing.
const NO_PROTECTIONS: [&str; 7] = [
    "client-cert-file",
    "client-key-file",
    "cors",
    "metrics-client-cert-auth",
    "peer-skip-client-san-verification",
    "self-signed-cert-validity",
    "tls-max-version",
];
/// etcd enforces this key, although it has no flag for it.
const CLIENT_NAMES: [&str; 2] = ["client-transport-security", "allowed-cn"];

fn is_protection(flag: &Flag) -> bool {
    (flag.section == Section::Security && !NO_PROTECTIONS.contains(&flag.name)) || flag.name == "require-auth"
}

/// `replaced` has the flags and variables, and `file` the settings of the file.
pub(crate) fn beside_file(replaced: &Settings, file: &Settings) -> Vec<String> {
    let is_lost = |flag: &&Flag| is_protection(flag) && replaced.is_changed(flag.name) && !file.is_changed(flag.name);
    let sentence = |flag: &Flag| {
        format!(
            "{} has no effect, because the configuration file replaces all flags and variables: {}",
            replaced.as_written(flag.name),
            remedy(flag)
        )
    };
    TABLE.iter().filter(is_lost).map(sentence).collect()
}

pub(crate) fn in_variables(env: &[(String, OsString)], settings: &Settings) -> Vec<String> {
    let sentence = |(name, value): &(String, OsString)| {
        let is_unknown = TABLE.iter().all(|flag| flag.env_name() != *name);
        let flag = meant_flag(name).or_else(|| flag_with_words_of(name));
        let flag = flag.filter(|flag| is_unknown && !settings.is_changed(flag.name))?;
        let is_request = !value.is_empty() && value != flag.default;
        is_request.then(|| format!("{name} has no effect: rename it to {}", flag.env_name()))
    };
    env.iter().filter_map(sentence).collect()
}

/// Finds the flag whose name has a word more or less. Clients and installers have many variables for their own certificates,
/// so only the flags that verify others count.
fn flag_with_words_of(variable: &str) -> Option<&'static Flag> {
    fn words(name: &str) -> BTreeSet<&str> {
        let is_telling = |word: &&str| !["ETCD", "CLIENT", "PEER"].contains(word);
        name.split('_').filter(is_telling).collect()
    }
    /// What other programs call the parts of these names.
    const SPELLINGS: [(&str, &str); 6] = [
        ("_PATH", "_FILE"),
        ("AUTHENTICATION", "AUTH"),
        ("CERTIFICATE", "CERT"),
        ("TRUST_", "TRUSTED_"),
        ("TRUSTED_CA_CERT", "TRUSTED_CA_FILE"),
        ("CLIENT_AUTH", "CLIENT_CERT_AUTH"),
    ];
    let respell = |name: String, (theirs, ours): &(&str, &str)| name.replace(theirs, ours);
    let variable = SPELLINGS.iter().fold(variable.to_owned(), respell);
    let given = words(&variable);
    let is_meant = |flag: &&Flag| {
        let name = flag.env_name();
        let own = words(&name);
        let verifies = |word: &&str| ["CA", "AUTH", "ALLOWED", "CRL"].contains(word);
        let shared = Vec::from_iter(given.intersection(&own).copied());
        name.contains("PEER") == variable.contains("PEER")
            && shared.len() >= given.len().min(own.len()).max(2)
            && shared.iter().any(verifies)
    };
    TABLE.iter().filter(|flag| is_protection(flag)).find(is_meant)
}

/// `settings` has the keys that are in their places.
pub(crate) fn in_file(document: &Document, root: usize, settings: &Settings) -> Vec<String> {
    // By node, because an anchor's block is read wherever it is merged.
    let read = Vec::from_iter(TABLE.iter().filter_map(|flag| node_of(flag, document, root)));
    let client_names = CLIENT_NAMES.iter().try_fold(root, |at, key| document.get(at, key));
    let mut found = Vec::new();
    if let Some(at) = client_names.filter(|at| has_value(document, *at) && !read.contains(at)) {
        found.push(format!(
            "{} in line {} has no effect in Quorate: use allowed-hostname, or users",
            CLIENT_NAMES.join("."),
            document.line(at)
        ));
    }
    for (index, part) in std::iter::once(document).chain(&document.later).enumerate() {
        let is_first = index == 0;
        let lost = walk(part, |path, at| {
            let flag = meant_flag(path).filter(|flag| is_request(flag, part, at))?;
            let is_lost = !(settings.is_changed(flag.name) || (is_first && read.contains(&at)));
            is_lost.then_some((flag, part.line(at)))
        });
        found.extend(lost.into_iter().map(|(path, (flag, line))| {
            let advice = if !is_first {
                "only the first document is read, so move it above the line \"---\"".to_owned()
            } else if flag.file != FileKey::Nowhere && path == key_path(flag) {
                "a later key of the same name replaces it or its block, so keep only one".to_owned()
            } else {
                remedy(flag)
            };
            format!("{path} in line {line} has no effect: {advice}")
        }));
    }
    found
}

fn remedy(flag: &Flag) -> String {
    match flag.file {
        FileKey::Same => format!("set {} at the top level of the file", flag.name),
        FileKey::At(path) => format!("set {} in the file's block {}", path[1..].join("."), path[0]),
        FileKey::Nowhere => format!(
            "the file has no key for --{}, so use flags or variables for all settings",
            flag.name
        ),
    }
}

fn is_request(flag: &Flag, document: &Document, at: usize) -> bool {
    match document.node(at) {
        Node::Bool(is_on) => *is_on,
        Node::Text(text) if text == flag.default => false,
        _ => has_value(document, at),
    }
}

/// Both blocks for TLS have the same keys, so the word "peer" anywhere in the path tells the side.
fn meant_flag(path: &str) -> Option<&'static Flag> {
    let is_for_peers = path.to_ascii_lowercase().contains("peer");
    let flags = TABLE.iter().filter(|flag| is_protection(flag));
    let flags = flags.filter(|flag| flag.file == FileKey::Same || flag.name.starts_with("peer-") == is_for_peers);
    let distance = |flag: &Flag| {
        let key = match flag.file {
            FileKey::At([.., last]) => *last,
            _ => flag.name.trim_start_matches("client-").trim_start_matches("peer-"),
        };
        // Old versions of etcd had `ca-file`.
        let former = flag.name.replace("trusted-", "");
        let names = [flag.name, key, &former, key.trim_start_matches("trusted-")];
        names.map(|name| spelling_distance(path, name)).into_iter().min()
    };
    let near = flags.filter_map(|flag| Some((distance(flag).filter(|typos| *typos <= 1)?, flag)));
    near.min_by_key(|(typos, _)| *typos).map(|(_, flag)| flag)
}
