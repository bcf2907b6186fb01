//! Runs the command that the log carries.

use std::sync::Arc;

use quorate_types::proto::quorate as wire;
use wire::v2_write::Kind;

use super::event::{Error, Event};
use super::{Condition, Tree, Write};

impl Tree {
    pub fn run(&mut self, write: &wire::V2Write) -> Result<Arc<Event>, Error> {
        let path = &write.path[..];
        let kind = write.kind();
        let may_be_directory = matches!(kind, Kind::Set | Kind::Create | Kind::CreateInOrder);
        let stored = || Write {
            value: (!write.dir || !may_be_directory).then(|| write.value[..].into()),
            ttl: write.ttl_secs,
            refresh: write.refresh,
        };
        let condition = || condition_of(write);
        match kind {
            Kind::Set => self.set(path, stored()),
            Kind::Create => self.create(path, stored()),
            Kind::CreateInOrder => self.create_in_order(path, stored()),
            Kind::Update => self.update(path, stored()),
            Kind::CompareAndSwap => self.compare_and_swap(path, &condition(), stored()),
            Kind::Delete => self.delete(path, write.dir, write.recursive),
            Kind::CompareAndDelete => self.compare_and_delete(path, &condition()),
        }
    }
}

pub(super) fn condition_of(write: &wire::V2Write) -> Condition {
    Condition {
        value: (!write.prev_value.is_empty()).then(|| write.prev_value[..].into()),
        index: (write.prev_index != 0).then_some(write.prev_index),
    }
}
