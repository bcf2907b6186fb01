//! Compares the keys and values of both clusters.

use std::collections::BTreeSet;

use anyhow::Result;
use quorate_types::proto::mvccpb::KeyValue;

use crate::key_copier::claim::is_marker;
use crate::key_copier::{Copier, Pages};
use crate::{Difference, text};

/// Compares all keys with their values: those of the old cluster at the revision up to which they are copied, and those
/// that the new one has now.
pub async fn compare(copy: &Copier, revision: i64) -> Result<Difference> {
    compare_each(copy, revision, |_, _| true).await
}

/// Compares the current keys with their leases. Also returns the ids of those.
pub async fn compare_with_leases(copy: &Copier) -> Result<(Difference, BTreeSet<i64>)> {
    let mut ids = BTreeSet::new();
    let compared = compare_each(copy, 0, |old, new| {
        ids.extend((old.lease != 0).then_some(old.lease));
        old.lease == new.lease
    });
    Ok((compared.await?, ids))
}

/// `is_equal` gets the old and the new pair if their values are equal.
pub async fn compare_each(
    copy: &Copier,
    revision: i64,
    mut is_equal: impl FnMut(&KeyValue, &KeyValue) -> bool,
) -> Result<Difference> {
    let mut old = Keys::new(Pages::new(&copy.from, &copy.prefix, revision));
    let mut new = Keys::new(Pages::new(&copy.to, &copy.new_prefix, 0));
    let mut found = Difference::default();
    let mut one = old.next().await?;
    let mut other = new.next().await?;
    loop {
        let key = one.as_ref().map(|kv| copy.renamed(&kv.key));
        match (&one, &other, key) {
            (None, None, _) => return Ok(found),
            (Some(left), Some(right), Some(key)) if key == right.key => {
                if left.value == right.value && is_equal(left, right) {
                    found.equal += 1;
                } else {
                    found.add(&right.key);
                }
                one = old.next().await?;
                other = new.next().await?;
            }
            (_, Some(right), key) if key.as_ref().is_none_or(|key| *key > right.key) => {
                found.add(&right.key);
                other = new.next().await?;
            }
            (_, _, key) => {
                found.add(&key.unwrap_or_default());
                one = old.next().await?;
            }
        }
    }
}

/// The keys of a range, one after another.
struct Keys {
    pages: Pages,
    page: std::vec::IntoIter<KeyValue>,
}

impl Keys {
    fn new(pages: Pages) -> Self {
        let page = Vec::new().into_iter();
        Self { pages, page }
    }

    async fn next(&mut self) -> Result<Option<KeyValue>> {
        loop {
            if let Some(kv) = self.page.find(|kv| !is_marker(&kv.key)) {
                return Ok(Some(kv));
            }
            match self.pages.next().await.map_err(text)? {
                Some(page) => self.page = page.into_iter(),
                None => return Ok(None),
            }
        }
    }
}
