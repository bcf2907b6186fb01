//! A map that finds all of its prefixes with which a key begins. Each write asks that, so the cost must not grow with the
//! number of tenants.

use bytes::Bytes;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrefixMap<T> {
    /// By prefix.
    entries: Vec<(Bytes, T)>,
    /// The distinct lengths of the prefixes, in ascending order.
    lengths: Vec<usize>,
}

impl<T> Default for PrefixMap<T> {
    fn default() -> Self {
        Self {
            entries: Vec::new(),
            lengths: Vec::new(),
        }
    }
}

impl<T> PrefixMap<T> {
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn get(&self, prefix: &[u8]) -> Option<&T> {
        let at = position(&self.entries, prefix).ok()?;
        Some(&self.entries[at].1)
    }

    pub fn insert(&mut self, prefix: &[u8], value: T) {
        match position(&self.entries, prefix) {
            Ok(at) => self.entries[at].1 = value,
            Err(at) => self.entries.insert(at, (Bytes::copy_from_slice(prefix), value)),
        }
        if let Err(at) = self.lengths.binary_search(&prefix.len()) {
            self.lengths.insert(at, prefix.len());
        }
    }

    pub fn retain(&mut self, keep: impl Fn(&[u8]) -> bool) {
        for (prefix, value) in std::mem::take(self).entries {
            if keep(&prefix) {
                self.insert(&prefix, value);
            }
        }
    }

    pub fn values(&self) -> impl Iterator<Item = &T> {
        self.entries.iter().map(|(_, value)| value)
    }

    /// Leaves out the prefixes that begin with another one.
    pub fn outermost(&self) -> impl Iterator<Item = &T> {
        let mut outer: Option<&Bytes> = None;
        self.entries.iter().filter_map(move |(prefix, value)| {
            if outer.is_some_and(|outer| prefix.starts_with(outer)) {
                return None;
            }
            outer = Some(prefix);
            Some(value)
        })
    }

    /// The shortest prefix comes first.
    pub fn matching<'a>(&'a self, key: &[u8]) -> impl Iterator<Item = &'a T> {
        self.lengths.iter().filter_map(|length| self.get(key.get(..*length)?))
    }

    pub fn update_matching(&mut self, key: &[u8], mut update: impl FnMut(&mut T)) {
        for prefix in self.lengths.iter().filter_map(|length| key.get(..*length)) {
            if let Ok(at) = position(&self.entries, prefix) {
                update(&mut self.entries[at].1);
            }
        }
    }
}

fn position<T>(entries: &[(Bytes, T)], prefix: &[u8]) -> Result<usize, usize> {
    entries.binary_search_by(|(known, _)| known[..].cmp(prefix))
}
