//! Builds a tree from etcd's v2 store. There the keys of clients are one directory, beside others that the members use,
//! and all share one index.

use std::sync::Arc;

use super::event::{Action, Event, NodeView, RemainingTtl};
use super::history::EVENTS_MAX;
use super::node::{Children, Content, Node};
use super::{Tree, Value, directory, footprint, path};

/// A node as another store had it.
#[derive(Clone, Debug)]
pub struct ImportedNode {
    /// `None`: a directory.
    pub value: Option<Value>,
    pub created: u64,
    pub modified: u64,
    /// By the clock of the tree, in milliseconds.
    pub end: Option<i64>,
}

/// A node in an event, as another store had it.
#[derive(Clone, Debug)]
pub struct ImportedView {
    pub path: Vec<u8>,
    pub is_dir: bool,
    pub ttl_secs: i64,
    pub node: ImportedNode,
}

impl ImportedView {
    fn view(self) -> NodeView {
        let Self {
            path,
            is_dir,
            ttl_secs,
            node,
        } = self;
        NodeView {
            path: path.into(),
            value: node.value,
            is_dir,
            remaining_ttl: node.end.map(|end| RemainingTtl { end, secs: ttl_secs }),
            modified: node.modified,
            created: node.created,
        }
    }
}

impl Tree {
    /// Adds a node. Directories come before what is in them.
    pub fn import_node(&mut self, path: &[u8], node: ImportedNode) {
        let ImportedNode {
            value,
            created,
            modified,
            end,
        } = node;
        let node = Node {
            created,
            ..Node::new(value, modified, end)
        };
        self.insert_at(path, node, modified);
        self.touched.push(path.into());
        self.expires_at(path, None, end);
    }

    /// Adds an event of the past. They come in their order, and without gaps.
    pub fn import_event(&mut self, action: &str, node: ImportedView, before: Option<ImportedView>, is_refresh: bool) {
        let action = Action::ALL.into_iter().find(|known| known.name() == action);
        self.keep(Arc::new(Event {
            // etcd has no other ones.
            action: action.unwrap_or(Action::Set),
            index: node.node.modified,
            node: node.view(),
            before: before.map(ImportedView::view),
            is_refresh,
        }));
    }

    /// Sets when a node expires, to the millisecond. A write gives whole seconds from now on.
    pub fn expire_at(&mut self, path: &[u8], end: Option<i64>) {
        let Some(node) = self.find_mut(path) else { return };
        let before = std::mem::replace(&mut node.end, end);
        self.expires_at(path, before, end);
        self.touched.push(path.into());
    }

    /// The directory at `root` as a tree of its own, with the same index. Clients are not notified of events elsewhere.
    /// `now`: what its clock shows. Nodes whose TTL has run out by then expire at the first entry of the log.
    pub fn below(mut self, root: &[u8], now: i64) -> Self {
        let mut tree = Self {
            root: directory(&mut self.root, root, &mut 0).cloned().unwrap_or_default(),
            index: self.index,
            clock: now.max(self.clock),
            ..Self::default()
        };
        let mut paths = Vec::new();
        walk(&tree.root, &mut Vec::new(), &mut paths);
        for (path, end) in paths {
            tree.bytes += tree.find(&path).map_or(0, |node| footprint::of_node(path.len(), node));
            tree.expires_at(&path, None, end);
            tree.touched.push(path.into());
        }
        for event in self.history.events() {
            tree.keep(Arc::new(moved(event, root)));
        }
        tree
    }

    /// All files and their paths.
    pub fn files(&self) -> impl Iterator<Item = (Vec<u8>, Value)> {
        let mut paths = Vec::new();
        walk(&self.root, &mut Vec::new(), &mut paths);
        paths
            .into_iter()
            .filter_map(|(path, _)| self.value(&path).map(|value| (path, value)))
    }

    /// All nodes and their paths. Directories come before what is in them.
    pub fn exported_nodes(&self) -> impl Iterator<Item = (Vec<u8>, ImportedNode)> {
        let mut paths = Vec::new();
        walk(&self.root, &mut Vec::new(), &mut paths);
        paths.into_iter().filter_map(|(path, end)| {
            let node = self.find(&path).ok()?;
            let node = ImportedNode {
                value: node.value().cloned(),
                created: node.created,
                modified: node.modified,
                end,
            };
            Some((path, node))
        })
    }

    /// Whether no client has written anything, as far as the events reach back.
    pub fn is_unused(&self) -> bool {
        self.root.is_empty() && self.history.events().all(|event| *event.node.path == *b"/")
    }

    /// Whether the kept events reach back as far as they must.
    pub fn has_whole_history(&self) -> bool {
        self.history.events().count() as u64 == self.index.min(EVENTS_MAX as u64)
    }
}

pub(super) fn walk(children: &Children, at: &mut Vec<u8>, found: &mut Vec<(Vec<u8>, Option<i64>)>) {
    for (name, node) in children.iter() {
        let parent = at.len();
        at.push(b'/');
        at.extend_from_slice(name);
        found.push((at.clone(), node.end));
        if let Content::Directory(below) = &node.content {
            walk(below, at, found);
        }
        at.truncate(parent);
    }
}

/// The event as the tree below `root` has it.
fn moved(event: &Event, root: &[u8]) -> Event {
    let inside = |view: &NodeView| path::is_below(&view.path, root);
    if !inside(&event.node) {
        let node = NodeView {
            path: b"/"[..].into(),
            value: None,
            is_dir: true,
            remaining_ttl: None,
            modified: event.index,
            created: event.index,
        };
        return Event {
            action: Action::Set,
            index: event.index,
            node,
            before: None,
            is_refresh: true,
        };
    }
    let below = |view: &NodeView| NodeView {
        path: view.path[root.len()..].into(),
        ..view.clone()
    };
    Event {
        node: below(&event.node),
        before: event.before.as_ref().map(below),
        ..event.clone()
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use quorate_types::proto::quorate::V2Node;

    use super::super::Write;
    use super::*;

    #[test]
    fn a_directory_becomes_a_tree_with_the_index_of_the_whole() {
        let write = |value: &str| Write {
            value: Some(value.as_bytes().into()),
            ttl: None,
            refresh: false,
        };
        let mut whole = Tree::default();
        whole.create(b"/0/members/a", write("1")).unwrap();
        whole.set(b"/1/dir/key", write("2")).unwrap();
        whole.set(b"/1/key", write("3")).unwrap();
        whole.set(b"/0/version", write("4")).unwrap();
        whole.expire_at(b"/1/key", Some(500));
        let mut records = Vec::new();
        whole.clone().take_records(&mut records);
        let last = records.iter().rfind(|(_, name, _)| name == "n/1/key");
        let node = V2Node::decode(last.unwrap().2.as_ref().unwrap().encode()).unwrap();
        assert_eq!(node.end, Some(500), "not as the event shows it");
        let mut tree = whole.below(b"/1", 400);
        assert!(tree.has_whole_history());
        assert!(!tree.is_unused());
        assert_eq!((tree.index(), tree.clock()), (4, 400));
        assert_eq!(tree.value(b"/dir/key").as_deref(), Some(&b"2"[..]));
        let since = |path: &[u8], index| {
            tree.history()
                .first_since(path, true, index)
                .unwrap()
                .map(|event| event.index)
        };
        assert_eq!(since(b"/", 1), Some(2), "the members' own writes wake no client");
        assert_eq!(since(b"/key", 1), Some(3));
        assert_eq!(since(b"/", 4), None);
        let mut records = Vec::new();
        tree.take_records(&mut records);
        // Three nodes, four events, and the state.
        assert_eq!(records.len(), 8);
        tree.advance(500);
        assert_eq!(tree.value(b"/key"), None, "it has expired");
        assert_eq!(tree.index(), 5);
    }
}
