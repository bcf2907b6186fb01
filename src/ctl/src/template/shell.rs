//! Runs check and reload commands.

use std::collections::HashMap;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, anyhow, bail};
use gtmpl_ng::Value;

/// Runs `command` with `path` in place of `{{.FIELD}}`. The error has the command's output.
pub fn run(command: &str, field: &str, path: &Path) -> Result<()> {
    let command = expand(command, field, &path.to_string_lossy())?;
    let output = Command::new("/bin/sh").arg("-c").arg(&command).output();
    let output = output.context("run /bin/sh")?;
    if output.status.success() {
        return Ok(());
    }
    let printed = [output.stdout, output.stderr].concat();
    match String::from_utf8_lossy(&printed).trim() {
        "" => bail!("`{command}`: {}", output.status),
        printed => bail!("`{command}`: {}: {printed}", output.status),
    }
}

/// Actions without the field stay, because they may be meant for the program, as in `docker ps --format {{.ID}}`.
fn expand(command: &str, field: &str, path: &str) -> Result<String> {
    let reference = format!(".{field}");
    let mut expanded = String::new();
    let mut rest = command;
    while let Some((before, after)) = rest.split_once("{{")
        && let Some((action, after)) = after.split_once("}}")
    {
        expanded += before;
        if action.trim() == reference {
            expanded += &escape(path, open_quote(&expanded));
        } else if action.contains(&reference) {
            let data = Value::Map(HashMap::from([(field.to_owned(), path.into())]));
            return gtmpl_ng::template(command, data).map_err(|error| anyhow!("`{command}`: {error}"));
        } else {
            expanded.extend(["{{", action, "}}"]);
        }
        rest = after;
    }
    Ok(expanded + rest)
}

/// The quotation mark that is still open at the end of a command.
fn open_quote(command: &str) -> Option<char> {
    let mut open = None;
    let mut letters = command.chars();
    while let Some(letter) = letters.next() {
        match (open, letter) {
            (None | Some('"'), '\\') => _ = letters.next(),
            (None, '"' | '\'') => open = Some(letter),
            _ if open == Some(letter) => open = None,
            _ => {}
        }
    }
    open
}

fn escape(path: &str, open_quote: Option<char>) -> String {
    if path
        .chars()
        .all(|letter| letter.is_alphanumeric() || "/._-+@:,=".contains(letter))
    {
        return path.to_owned();
    }
    let quote = open_quote.map(String::from).unwrap_or_default();
    format!("{quote}'{}'{quote}", path.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_is_one_word_however_the_command_quotes_it() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["plain", "it's a \"$file\""] {
            let path = dir.path().join(name);
            std::fs::write(&path, "x").unwrap();
            for word in ["{{.src}}", "{{ .src }}", "\"{{.src}}\"", "'{{ .src}}'"] {
                run(&format!("grep x {word} {word}"), "src", &path).unwrap();
            }
        }
    }

    #[test]
    fn only_actions_with_the_field_are_expanded() {
        assert_eq!(expand("a {{.ID}} {{.src}}", "src", "/f").unwrap(), "a {{.ID}} /f");
        assert_eq!(expand(r#"a {{printf "%q" .src}}"#, "src", "/f").unwrap(), r#"a "/f""#);
    }
}
