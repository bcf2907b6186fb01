//! Paths: `/`, or names that each follow a slash.

use std::borrow::Cow;

/// Cleans the path below `/` as Go's `path.Clean` does.
pub fn clean(path: &[u8]) -> Cow<'_, [u8]> {
    if is_clean(path) {
        return Cow::Borrowed(path);
    }
    let mut clean = Vec::with_capacity(path.len() + 1);
    for name in path.split(|byte| *byte == b'/') {
        match name {
            b"" | b"." => {}
            b".." => clean.truncate(clean.iter().rposition(|byte| *byte == b'/').unwrap_or(0)),
            name => {
                clean.push(b'/');
                clean.extend_from_slice(name);
            }
        }
    }
    if clean.is_empty() {
        clean.push(b'/');
    }
    Cow::Owned(clean)
}

/// Whether [`clean`] would leave the path unchanged, which is the usual case. False for the root, and for names that
/// begin with a dot.
fn is_clean(path: &[u8]) -> bool {
    let [b'/', .., last] = path else { return false };
    *last != b'/' && !path.windows(2).any(|pair| matches!(pair, b"//" | b"/."))
}

/// The name that follows the slash at `at`.
pub fn name_after(path: &[u8], at: usize) -> &[u8] {
    let rest = &path[at + 1..];
    let end = rest.iter().position(|byte| *byte == b'/');
    &rest[..end.unwrap_or(rest.len())]
}

/// All names of a clean path.
pub fn names(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split(|byte| *byte == b'/').filter(|name| !name.is_empty())
}

/// The directory and the name of a path that is not the root.
pub fn split(path: &[u8]) -> (&[u8], &[u8]) {
    let at = path.iter().rposition(|byte| *byte == b'/').unwrap_or(0);
    let parent = if at == 0 { b"/" } else { &path[..at] };
    (parent, &path[at + 1..])
}

/// Whether `path` is below the directory `above`.
pub fn is_below(path: &[u8], above: &[u8]) -> bool {
    above == b"/" && path != b"/" || path.strip_prefix(above).is_some_and(|rest| rest.first() == Some(&b'/'))
}

/// All directories above a clean path, the root first.
pub fn above(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    let ends = path.iter().enumerate().filter(|(_, byte)| **byte == b'/');
    let is_root = path == b"/";
    ends.filter(move |_| !is_root)
        .map(|(at, _)| if at == 0 { &path[..1] } else { &path[..at] })
}

/// Whether a name below the directory `above` begins with `_`. Changes there are not shown to the watchers of that
/// directory.
pub fn hides(above: &[u8], path: &[u8]) -> bool {
    let from = if above == b"/" { 0 } else { above.len() };
    path[from..].windows(2).any(|pair| pair == b"/_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_cleaned_as_go_does() {
        for (path, cleaned) in [
            ("", "/"),
            ("/", "/"),
            ("a", "/a"),
            ("//a//b/", "/a/b"),
            ("/a/./b/../c", "/a/c"),
            ("/../..", "/"),
            ("/...", "/..."),
            ("/a/.b", "/a/.b"),
            ("/a/b", "/a/b"),
            ("/a/b/", "/a/b"),
            ("a/b", "/a/b"),
        ] {
            assert_eq!(&*clean(path.as_bytes()), cleaned.as_bytes(), "{path}");
        }
    }

    #[test]
    fn only_whole_names_count() {
        assert!(is_below(b"/a/b", b"/a") && is_below(b"/a", b"/"));
        assert!(!is_below(b"/ab", b"/a") && !is_below(b"/a", b"/a") && !is_below(b"/", b"/"));
        assert_eq!(split(b"/a"), (&b"/"[..], &b"a"[..]));
        assert_eq!(split(b"/a/b"), (&b"/a"[..], &b"b"[..]));
    }

    #[test]
    fn hidden_names_hide_what_is_below() {
        let all: Vec<_> = above(b"/a/_b/c").collect();
        assert_eq!(all, [&b"/"[..], b"/a", b"/a/_b"]);
        assert_eq!(above(b"/").count(), 0);
        assert!(hides(b"/", b"/a/_b/c") && hides(b"/a", b"/a/_b/c"));
        assert!(!hides(b"/a/_b", b"/a/_b/c") && !hides(b"/", b"/a_b"));
    }
}
