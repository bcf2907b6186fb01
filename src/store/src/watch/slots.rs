//! A table whose indexes stay valid and are reused, and tickets that notice the reuse.

/// An index into [`Slots`] that is valid only as long as the entry it was issued for is there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ticket {
    pub(super) at: u32,
    generation: u32,
}

#[derive(Debug)]
pub(super) struct Slots<T> {
    entries: Vec<(u32, Option<T>)>,
    free: Vec<u32>,
}

impl<T> Default for Slots<T> {
    fn default() -> Self {
        Self {
            entries: Vec::new(),
            free: Vec::new(),
        }
    }
}

impl<T> Slots<T> {
    pub(super) fn insert(&mut self, tenant: T) -> u32 {
        self.insert_with(|_| tenant)
    }

    /// Like `insert`, for an entry that must know its own index.
    pub(super) fn insert_with(&mut self, tenant: impl FnOnce(u32) -> T) -> u32 {
        let at = self.free.pop().unwrap_or_else(|| {
            self.entries.push((0, None));
            u32::try_from(self.entries.len() - 1).expect("four billion entries do not fit into memory")
        });
        self.entries[at as usize].1 = Some(tenant(at));
        at
    }

    pub(super) fn remove(&mut self, at: u32) -> Option<T> {
        let (generation, slot) = self.entries.get_mut(at as usize)?;
        let tenant = slot.take()?;
        *generation = generation.wrapping_add(1);
        self.free.push(at);
        Some(tenant)
    }

    pub(super) fn get(&self, at: u32) -> Option<&T> {
        self.entries.get(at as usize)?.1.as_ref()
    }

    pub(super) fn get_mut(&mut self, at: u32) -> Option<&mut T> {
        self.entries.get_mut(at as usize)?.1.as_mut()
    }

    pub(super) fn ticket(&self, at: u32) -> Ticket {
        let generation = self.entries[at as usize].0;
        Ticket { at, generation }
    }

    /// The entry that the ticket was issued for, if it is still there.
    pub(super) fn redeem(&mut self, ticket: Ticket) -> Option<&mut T> {
        let (generation, slot) = self.entries.get_mut(ticket.at as usize)?;
        (*generation == ticket.generation).then_some(slot.as_mut()).flatten()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (Ticket, &mut T)> {
        self.entries.iter_mut().zip(0..).filter_map(|((generation, slot), at)| {
            let generation = *generation;
            slot.as_mut().map(|tenant| (Ticket { at, generation }, tenant))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_is_void_once_its_tenant_has_left() {
        let mut slots = Slots::default();
        let at = slots.insert("old");
        let ticket = slots.ticket(at);
        assert_eq!(slots.redeem(ticket), Some(&mut "old"));
        assert_eq!(slots.remove(at), Some("old"));
        assert_eq!(slots.insert("new"), at, "places are reused");
        assert_eq!(slots.redeem(ticket), None);
        assert_eq!(slots.get(at), Some(&"new"));
    }
}
