//! Rewrites a template where the engine would not read it as Go does.
//!
//! | written | given to the engine | because the engine |
//! |---|---|---|
//! | `` `a\n` `` | `"a\\n"` | resolves escapes in raw strings, and lacks some of Go's |
//! | `datetime.Year` | `(timeMethod datetime "Year")` | has no methods |
//! | `{{.}}` | `{{. \| asPrinted}}` | prints a struct as a map |

use anyhow::{Context, Result};
use quorate_types::go;

use super::builtins::AS_PRINTED;
use super::datetime::METHOD;
use super::non_utf8::to_text;

/// An action that begins with one of these prints nothing.
const KEYWORDS: [&str; 10] = [
    "if", "else", "end", "range", "with", "define", "block", "template", "break", "continue",
];

/// Every token stays in its line, so that the engine's errors name the right one.
pub fn rewrite(mut template: &str) -> Result<String> {
    let mut rewritten = String::new();
    // The expressions that are known to be times.
    let mut times = vec!["datetime", "(datetime)"];
    while let Some((text, rest)) = template.split_once("{{") {
        rewritten.extend([text, "{{"]);
        template = rest;
        let mut words = Vec::new();
        while !template.is_empty() && !ends_action(template) {
            let (token, rest) = template.split_at(token_len(template));
            match token.split_once('.').filter(|(time, _)| times.contains(time)) {
                Some((time, methods)) if methods.ends_with("Format") => {
                    rewritten += &format!("{METHOD} {time} {methods:?}")
                }
                Some((time, methods)) => rewritten += &format!("({METHOD} {time} {methods:?})"),
                None if token.starts_with(['"', '`']) => {
                    let line = || rewritten.lines().count();
                    rewritten += &literal(token).with_context(|| format!("line {}: invalid string", line()))?;
                }
                None if token == r"'\\'" => rewritten += r"'\x5c'",
                None => rewritten += token,
            }
            if token.starts_with('$')
                && let Some(value) = rest.trim_start().trim_start_matches(':').strip_prefix('=')
            {
                times.retain(|time| *time != token);
                if value.trim_start_matches([' ', '(']).starts_with("datetime") {
                    times.push(token);
                }
            }
            if token != "-" && !token.trim().is_empty() {
                words.push(token);
            }
            template = rest;
        }
        if prints(&words) {
            rewritten.extend([" | ", AS_PRINTED]);
        }
    }
    Ok(rewritten + template)
}

fn ends_action(rest: &str) -> bool {
    let trimmed = rest.strip_prefix([' ', '\t', '\r', '\n']);
    rest.starts_with("}}") || trimmed.is_some_and(|rest| rest.starts_with("-}}"))
}

fn prints(words: &[&str]) -> bool {
    match words {
        [] | [_, ":" | "=", ..] => false,
        [first, ..] => !KEYWORDS.contains(first) && !first.starts_with("/*"),
    }
}

/// The same string, with only those escapes that the engine reads correctly.
fn literal(token: &str) -> Option<String> {
    let line_ends = "\n".repeat(token.matches('\n').count());
    let text = match token.strip_prefix('`') {
        Some(raw) => raw.strip_suffix('`')?.replace('\r', ""),
        None if !line_ends.is_empty() => return None,
        None => {
            // The token has been through `to_text`, so only the bytes that its escapes give still need that.
            let (bytes, _) = go::unquote(token)?;
            let chunks = bytes.utf8_chunks();
            String::from_iter(chunks.map(|chunk| chunk.valid().to_owned() + &to_text(chunk.invalid())))
        }
    };
    // The engine takes `\\"` at the end of a string for an escaped quotation mark.
    let (text, end) = text.strip_suffix('\\').map_or((&*text, ""), |text| (text, r"\x5c"));
    let text = text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
    Some(format!("\"{text}{end}\"{line_ends}"))
}

/// The length of the comment, string, operand or other character at the start of `action`.
fn token_len(action: &str) -> usize {
    let is_operand = |letter: char| letter.is_alphanumeric() || matches!(letter, '_' | '$' | '.');
    let mut rest = action.chars();
    let rest = match rest.next() {
        Some('/') if action.starts_with("/*") => action.split_once("*/").unwrap_or_default().1,
        Some('(') if action.starts_with("(datetime).") => action["(datetime)".len()..].trim_start_matches(is_operand),
        Some(quote @ ('"' | '\'' | '`')) => {
            while let Some(letter) = rest.next().filter(|letter| *letter != quote) {
                if letter == '\\' && quote != '`' {
                    rest.next();
                }
            }
            rest.as_str()
        }
        Some(letter) if is_operand(letter) => action.trim_start_matches(is_operand),
        _ => rest.as_str(),
    };
    action.len() - rest.len()
}
