//! The memory that the tree needs, and how much a write would add.
//!
//! A node also counts with what its removal needs for a moment, because an expiry can't be refused.

use quorate_types::proto::quorate::V2Write;
use quorate_types::proto::quorate::v2_write::Kind;

use super::event::ErrorCode;
use super::node::{Content, Node};
use super::{Tree, path};

/// The entry in its directory, its deadline, and the event and record of its removal.
const NODE_BYTES: usize = 384;

/// Length of the name that a POST appends, with its slash.
const IN_ORDER_NAME_BYTES: usize = 21;

pub(super) fn cost(path_len: usize, value_len: usize) -> usize {
    NODE_BYTES + 3 * path_len + value_len.next_multiple_of(16)
}

/// Without the nodes below it.
pub(super) fn of_node(path_len: usize, node: &Node) -> usize {
    cost(path_len, node.value_len())
}

fn of_subtree(path_len: usize, node: &Node) -> usize {
    let mut bytes = of_node(path_len, node);
    if let Content::Directory(children) = &node.content {
        for (name, child) in children.iter() {
            bytes += of_subtree(path_len + 1 + name.len(), child);
        }
    }
    bytes
}

/// The memory that a write with a clean path adds to an empty tree, which is the most that it can add.
pub fn growth_max(write: &V2Write) -> usize {
    creation(write, 2)
}

/// The memory that a write adds if the nodes are missing whose paths have `missing_from` bytes or more.
fn creation(write: &V2Write, missing_from: usize) -> usize {
    let directory = |len| if len >= missing_from { cost(len, 0) } else { 0 };
    let above: usize = path::above(&write.path).map(|above| directory(above.len())).sum();
    let path_len = write.path.len();
    let value_len = write.value.len();
    match write.kind() {
        Kind::Delete | Kind::CompareAndDelete => 0,
        Kind::CreateInOrder => above + directory(path_len) + cost(path_len + IN_ORDER_NAME_BYTES, value_len),
        Kind::Set | Kind::Create | Kind::Update | Kind::CompareAndSwap => above + cost(path_len, value_len),
    }
}

impl Tree {
    /// The footprint of all nodes, without the history.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The footprint of the node at a clean path and of all below it. Visits each of them.
    pub fn bytes_at(&self, path: &[u8]) -> usize {
        self.find(path).map_or(0, |node| of_subtree(path.len(), node))
    }

    /// The number of entries in the directory at a clean path, hidden ones included.
    pub fn entries_at(&self, path: &[u8]) -> usize {
        match self.find(path).map(|node| &node.content) {
            Ok(Content::Directory(children)) => children.iter().count(),
            _ => 0,
        }
    }

    /// The memory that a write with a clean path would add to [`Tree::bytes`] if its conditions held.
    pub fn growth(&self, write: &V2Write) -> usize {
        let len = write.path.len();
        match (write.kind(), self.find(&write.path)) {
            (Kind::Delete | Kind::CompareAndDelete, _) => 0,
            (Kind::CreateInOrder, Ok(_)) => creation(write, usize::MAX),
            (_, Ok(node)) => cost(len, write.value.len()).saturating_sub(of_node(len, node)),
            (Kind::Update | Kind::CompareAndSwap, Err(_)) => 0,
            (Kind::Set, Err(_)) if write.refresh => 0,
            (_, Err(error)) if error.code == ErrorCode::KeyNotFound => creation(write, error.cause.text().len().max(2)),
            (_, Err(_)) => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_count_follows_all_writes_and_growth_predicts_it() {
        let mut seed = 7u64;
        let mut below = |end: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 33) % end
        };
        let mut tree = Tree::new(0);
        let prefix = b"/top/1";
        tree.track(prefix);
        for step in 0..5000 {
            let names: String = (0..below(4)).map(|_| format!("/{}", below(3))).collect();
            let dir = below(5) == 0;
            let refresh = below(9) == 0;
            let write = V2Write {
                kind: below(7) as i32,
                path: format!("/top{names}").into(),
                value: vec![b'v'; if dir || refresh { 0 } else { below(200) as usize }].into(),
                dir,
                refresh,
                recursive: below(3) == 0,
                ttl_secs: (below(4) == 0).then_some(1),
                ..V2Write::default()
            };
            tree.advance(step * 50);
            let before = tree.bytes();
            let growth = tree.growth(&write);
            assert!(growth <= growth_max(&write));
            let mut predicted = tree.track(prefix);
            if tree.target(&write).starts_with(prefix) {
                let delta = tree.delta(prefix, &write);
                predicted += delta.added;
                predicted -= delta.freed;
            }
            if tree.run(&write).is_ok() {
                assert_eq!(tree.bytes().saturating_sub(before), growth, "{write:?}");
            }
            let tally = tree.track(prefix);
            if !matches!(write.kind(), Kind::Delete | Kind::CompareAndDelete) {
                assert_eq!(tally, predicted, "{write:?}");
            }
            tree.retain_tracked(|_| false);
            assert_eq!(tally, tree.track(prefix), "{write:?}");
            assert_eq!(tree.bytes(), tree.bytes_at(b"/top"), "{write:?}");
        }
    }
}
