//! The password in a file or a Secret. The member that sets it and the clients that send it must read it alike.

use crate::encoding::normalise;

/// Returns the only line that is neither blank nor a comment, without the spaces around it.
pub fn parse(text: &str) -> Result<String, &'static str> {
    let text = normalise(text);
    let mut lines: Vec<_> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    // A password may begin with `#`, so a comment needs a space after it.
    lines.retain(|line| line.split_whitespace().next() != Some("#"));
    match lines[..] {
        [] => Err("it has no password"),
        [line] if line.contains('\0') => Err("it has NUL characters; save it as UTF-8"),
        [line] => Ok(line.to_owned()),
        _ => Err("it has several lines; keep only the password, or begin the others with `# `"),
    }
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
