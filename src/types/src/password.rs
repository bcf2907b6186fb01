//! The password in a file or a Secret. The member that sets it and the clients that send it must read it alike.

use crate::encoding::normalise;

/// Returns the only line that is neither blank nor a comment, without the invisible characters around it.
pub fn parse(text: &str) -> Result<String, &'static str> {
    let text = normalise(text);
    let mut lines: Vec<_> = text.lines().map(trim).filter(|line| !line.is_empty()).collect();
    lines.retain(|line| !is_comment(line));
    match lines[..] {
        [] => Err("it has no password"),
        [line] if line.contains('\0') => Err("it has NUL characters; save it as UTF-8"),
        [line] => Ok(line.to_owned()),
        _ => Err("it has several lines; keep only the password, or begin the others with `# `"),
    }
}

/// A password may begin with `#`, so a comment needs a space after it.
pub fn is_comment(line: &str) -> bool {
    line.split_whitespace().next() == Some("#")
}

/// Removes spaces, control characters such as Ctrl-Z, and the zero-width characters that come with copied text.
fn trim(line: &str) -> &str {
    line.trim_matches(|letter: char| match letter {
        // It shows a wrong encoding, which is an error.
        '\0' => false,
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}' => true,
        _ => letter.is_whitespace() || letter.is_control(),
    })
}

/// The password that a member of release 0.3 or earlier has set from this text.
pub fn verbatim(text: &str) -> &str {
    text.trim_end_matches(['\r', '\n'])
}

/// The password to send, and the one to send if that is refused: a client cannot know which release has set it.
pub fn with_fallback(text: &str) -> (String, Option<String>) {
    let verbatim = verbatim(text).to_owned();
    match parse(text) {
        Ok(password) if password != verbatim => (password, Some(verbatim)),
        _ => (verbatim, None),
    }
}

/// The fallback for a password in a variable, which is sent as it is first. A Secret may have filled the variable.
pub fn fallback_of_variable(text: &str) -> Option<String> {
    parse(text).ok().filter(|password| password != text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_is_what_an_editor_shows() {
        for text in [
            "#a b",
            "#a b\u{200b}\n",
            "#a b\u{1a}",
            "#a b\r\n\u{1a}",
            "\u{feff}#a b\r\n",
            "\n #a b \n \n",
            "# root\r#a b\r",
            "#a b\n#\n# since May\n",
        ] {
            assert_eq!(parse(text).as_deref(), Ok("#a b"), "{text:?}");
        }
        for text in ["", "\u{feff} \n", "# to do\n", "a\nb", "#a\nb", "a\0"] {
            assert!(parse(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn clients_also_know_what_an_earlier_release_has_set() {
        assert_eq!(with_fallback("a\r\n"), ("a".into(), None));
        assert_eq!(with_fallback("\u{feff}a \n"), ("a".into(), Some("\u{feff}a ".into())));
        assert_eq!(with_fallback("a\nb\n"), ("a\nb".into(), None));
    }
}
