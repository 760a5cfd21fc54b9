//! An abstract strict register with siblings and causal contexts.

use std::collections::BTreeSet;

use cartwheel_atomic::Record;

use crate::hashed::Hashed;

/// A set of puts, one bit each. The sets that stand for what a get sees, and hence for contexts,
/// include everything that their members replace.
pub(super) type Puts = u64;

/// The bits set aside for each operation. Fixed ranges keep a put's bit independent of the order
/// in which the operations run.
const BITS_PER_OPERATION: usize = 8;

#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(super) struct Register {
    /// The puts that have begun and that a get can still return, sorted by bit.
    puts: Vec<Put>,
    /// The puts that a strict get must see if it begins now.
    pub(super) acknowledged: Puts,
}

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
struct Put {
    bit: Puts,
    context: Puts,
    record: Hashed<Record>,
}

impl Register {
    /// Begins a put and returns its bit. From now on any get may see it.
    pub(super) fn begin_put(&mut self, operation: usize, context: Puts, record: Record) -> Puts {
        let range = operation * BITS_PER_OPERATION..(operation + 1) * BITS_PER_OPERATION;
        let mut bits = range.map(|at| 1 << at);
        let bit = bits.find(|bit| self.puts.iter().all(|put| put.bit != *bit));
        let bit = bit.expect("the preset allows too many rounds");
        let at = self.puts.partition_point(|put| put.bit < bit);
        self.puts.insert(at, Put { bit, context, record: Hashed::new(record) });
        bit
    }

    /// Acknowledges a put: every strict get that begins later sees it.
    pub(super) fn acknowledge(&mut self, bit: Puts) {
        self.acknowledged |= bit | self.replaced_by(bit);
    }

    /// Forgets the puts replaced by `seen_by_all`, which every present and future get sees, and
    /// returns them. States that differ only in such puts then count as one.
    pub(super) fn forget_replaced(&mut self, seen_by_all: Puts) -> Puts {
        let forgotten = self.replaced_by(seen_by_all);
        self.puts.retain(|put| put.bit & forgotten == 0);
        self.puts.iter_mut().for_each(|put| put.context &= !forgotten);
        self.acknowledged &= !forgotten;
        forgotten
    }

    /// Returns everything that a get can see: `required` together with any of the other puts.
    pub(super) fn views(&self, required: Puts) -> BTreeSet<Puts> {
        let mut views = BTreeSet::from([required]);
        for put in self.puts.iter().filter(|put| put.bit & required == 0) {
            let extended: Vec<_> = views.iter().map(|view| view | put.bit | put.context).collect();
            views.extend(extended);
        }
        views
    }

    /// Returns the records that a get returns if it sees `view`.
    pub(super) fn siblings(&self, view: Puts) -> impl Iterator<Item = &Record> {
        let live = view & !self.replaced_by(view);
        self.puts.iter().filter(move |put| put.bit & live != 0).map(|put| &*put.record)
    }

    fn replaced_by(&self, puts: Puts) -> Puts {
        let members = self.puts.iter().filter(|put| put.bit & puts != 0);
        members.fold(0, |replaced, put| replaced | put.context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_get_may_miss_a_put_until_it_is_acknowledged() {
        let mut register = Register::default();
        let first = register.begin_put(0, 0, Record::default());
        let rival = register.begin_put(1, 0, Record::default());
        let second = register.begin_put(0, first, Record::default());
        let all = first | second | rival;
        let views = [0, first, first | second, rival, first | rival, all];
        assert_eq!(register.views(register.acknowledged), views.into());
        assert_eq!(register.siblings(all).count(), 2);

        register.acknowledge(second);
        assert_eq!(register.views(register.acknowledged), [first | second, all].into());
        assert_eq!(register.forget_replaced(register.acknowledged), first);
        assert_eq!(register.views(register.acknowledged), [second, second | rival].into());
    }
}
