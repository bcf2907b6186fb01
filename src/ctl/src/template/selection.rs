//! Which keys an entry of `keys` selects, and under which names a template sees them.

use super::path::clean;

#[derive(Clone, Debug)]
pub struct Selection {
    /// Prefix and key as a clean, absolute path, which is what confd reads.
    pub cleaned: Subtree,
    /// Prefix and key as they were written, if that differs. v3 keys need not be clean paths, and a permission for
    /// `/app/` does not cover `/app`. So this is read if the clean path yields nothing.
    pub literal: Option<Subtree>,
}

#[derive(Clone, Debug)]
pub struct Subtree {
    pub root: String,
    /// The part of the root that templates leave out.
    prefix: String,
    /// `/app` also selects `/apple`.
    includes_siblings: bool,
}

impl Selection {
    /// A key of a file in `conf.d`, with everything below it.
    pub fn new(prefix: &str, key: &str) -> Self {
        Self::build(prefix, key, false)
    }

    /// An entry of `--keys`, which may end in the middle of a name.
    pub fn of_flag(prefix: &str, key: &str) -> Self {
        Self::build(prefix, key, !key.is_empty() && !key.ends_with('/'))
    }

    fn build(prefix: &str, key: &str, includes_siblings: bool) -> Self {
        let subtree = |root, prefix: &str| Subtree {
            root,
            prefix: prefix.trim_end_matches('/').to_owned(),
            includes_siblings,
        };
        let cleaned = subtree(clean(&format!("/{prefix}/{key}")), &clean(&format!("/{prefix}")));
        let prefix = prefix.trim_end_matches('/');
        let slash = if prefix.is_empty() || key.starts_with('/') {
            ""
        } else {
            "/"
        };
        let root = format!("{prefix}{slash}{key}");
        let literal = (root != cleaned.root).then(|| subtree(root, prefix));
        Self { cleaned, literal }
    }

    pub fn root(&self) -> &str {
        &self.cleaned.root
    }
}

impl Subtree {
    /// The key's name in templates, if it belongs to the subtree.
    pub fn name_of(&self, key: &str) -> Option<String> {
        let rest = key.strip_prefix(&self.root)?;
        let is_below = rest.is_empty() || rest.starts_with('/') || self.root.is_empty() || self.root.ends_with('/');
        (is_below || self.includes_siblings).then(|| match key.strip_prefix(&self.prefix).unwrap_or(key) {
            "" => "/".to_owned(),
            name if name.starts_with('/') => clean(name),
            name => name.to_owned(),
        })
    }
}
