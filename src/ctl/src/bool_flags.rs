//! Flags that are on or off. Go's programs also take them with a value, as `--prefix=true`.

use std::ffi::OsString;

use clap::{ArgAction, Command};
use quorate_types::go;

/// Resolves the values of switches. `words` begins with the name of the program. The error is that of etcdctl.
pub fn resolve(words: &[OsString], root: &Command) -> Result<Vec<OsString>, String> {
    let end = words.iter().position(|word| word == "--").unwrap_or(words.len());
    let mut command = root;
    let mut resolved = Vec::<OsString>::new();
    for (at, word) in words[..end].iter().enumerate() {
        let text = word.to_str().unwrap_or_default();
        let is_switch = |flag: &str| {
            let mut known = command.get_arguments();
            known.any(|known| {
                let short = known.get_short().map(|letter| format!("-{letter}"));
                let long = known.get_long().map(|long| format!("--{long}"));
                matches!(known.get_action(), ArgAction::SetTrue)
                    // Some read the value themselves.
                    && known.get_num_args().is_none()
                    && [short, long].contains(&Some(flag.to_owned()))
            })
        };
        if let Some((flag, value)) = text.split_once('=')
            && is_switch(flag)
        {
            match go::parse_bool(value) {
                Some(true) => resolved.push(flag.into()),
                // The last value counts.
                Some(false) => resolved.retain(|earlier| earlier != flag),
                None => {
                    return Err(format!(
                        "invalid argument {value:?} for \"{flag}\" flag: strconv.ParseBool: parsing {value:?}: invalid \
                         syntax"
                    ));
                }
            }
            continue;
        }
        if at > 0 && !text.is_empty() {
            let mut found = command.get_subcommands();
            let exact = command.find_subcommand(text);
            if let Some(next) = exact.or_else(|| found.find(|next| next.get_name().starts_with(text))) {
                command = next;
            }
        }
        resolved.push(word.clone());
    }
    resolved.extend_from_slice(&words[end..]);
    Ok(resolved)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_switch_may_have_a_value() {
        let root = crate::etcdctl::command("etcdctl");
        let resolved = |line: &str| {
            let words: Vec<_> = line.split(' ').map(OsString::from).collect();
            let words = resolve(&words, &root)?;
            Ok(words.join(" ".as_ref()).into_string().unwrap())
        };
        for (line, wanted) in [
            ("etcdctl get --prefix=true a", "etcdctl get --prefix a"),
            ("etcdctl get --prefix=0 a -- --prefix=1", "etcdctl get a -- --prefix=1"),
            ("etcdctl del a --prefix --prefix=false", "etcdctl del a"),
            ("etcdctl elect -l=true a", "etcdctl elect -l a"),
            ("etcdctl make-mirror --prefix=t a", "etcdctl make-mirror --prefix=t a"),
            (
                "etcdctl lease timetolive --keys=T 1",
                "etcdctl lease timetolive --keys 1",
            ),
        ] {
            assert_eq!(resolved(line), Ok(wanted.to_owned()));
        }
        let error: String = resolved("etcdctl get --prefix=x a").unwrap_err();
        assert!(
            error.starts_with("invalid argument \"x\" for \"--prefix\" flag"),
            "{error}"
        );
    }
}
