//! Hides the secrets in a message that repeats what the user has typed.

/// How keys begin: age, PEM, and PEM in the base64 of a Secret or a kubeconfig.
const KEY_STARTS: [&str; 3] = ["AGE-SECRET-KEY-", "-----BEGIN ", "LS0tLS1CRUdJTi"];

/// Hides the logins in URLs, and everything from the start of a key on.
pub fn secrets(text: &str) -> String {
    match key_start(text) {
        Some(at) => url_logins(&text[..at]) + "(hidden: give the name of a file, not its content)",
        None => url_logins(text),
    }
}

/// Whether the text has the content of a key file.
pub fn has_key(text: &str) -> bool {
    key_start(text).is_some()
}

fn key_start(text: &str) -> Option<usize> {
    let starts = KEY_STARTS.iter().flat_map(|start| text.match_indices(start));
    // A message may say how a key begins.
    let keys = starts.filter(|(at, start)| text[at + start.len()..].starts_with(char::is_alphanumeric));
    keys.map(|(at, _)| at).min()
}

/// Replaces the user and password in `scheme://user:password@host`.
fn url_logins(text: &str) -> String {
    let mut shown = String::new();
    let mut rest = text;
    while let Some(at) = rest.find("://") {
        let (before, after) = rest.split_at(at + 3);
        shown.push_str(before);
        let authority = after.split(['/', ',', '\n']).next().unwrap_or_default();
        // The next part of a message follows a colon and a space.
        let authority = authority.split(": ").next().unwrap_or_default();
        rest = match authority.rfind('@') {
            Some(at) => {
                shown.push_str("(hidden)");
                &after[at..]
            }
            None => after,
        };
    }
    shown + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_secrets_are_hidden() {
        for text in [
            "read AGE-SECRET-KEY-1XYZ",
            "read -----BEGIN PRIVATE KEY-----\nXYZ",
            "read http://u:XYZ@h",
        ] {
            let shown = secrets(text);
            assert!(shown.starts_with("read ") && !shown.contains("XYZ"), "{shown}");
        }
        for text in ["it begins with AGE-SECRET-KEY-", "http://h:1: no user a@b"] {
            assert_eq!(secrets(text), text);
        }
    }
}
