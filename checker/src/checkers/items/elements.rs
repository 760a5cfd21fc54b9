//! Rules for the contents of items: an element is applied exactly once, and stays until an
//! overwrite, an expiry or the deletion of its table removes it (rules G1, G5 and G6).

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Class, Form, Read, Request, Results, Write,
    catalogue::Catalogue,
    timeline::{MS, Operation, Timeline},
};

/// A write, with its operation.
#[derive(Clone, Copy)]
struct Written<'a> {
    operation: &'a Operation,
    write: &'a Write,
}

/// The writes of one item.
#[derive(Default)]
struct Item<'a> {
    /// The writes that store an element, by element.
    additions: BTreeMap<u32, Written<'a>>,
    /// The overwrites, and the writes that set an expiry.
    removals: Vec<Written<'a>>,
}

/// The state of one pass over the reads.
struct Rules<'a> {
    timeline: &'a Timeline,
    catalogue: &'a Catalogue<'a>,
    results: &'a mut Results,
    /// The position of each addition that has been checked for a class, and whether it was found
    /// anomalous. An addition counts once per class, however many reads show it.
    judged: BTreeMap<(Class, usize), bool>,
}

/// Checks all reads, and the old values that writes returned.
pub(super) fn check(timeline: &Timeline, catalogue: &Catalogue<'_>, results: &mut Results) {
    let mut tables = BTreeMap::<&str, BTreeMap<u64, Item<'_>>>::new();
    for operation in timeline.operations.iter().filter(|it| !it.is_late_attempt) {
        let Request::Write(write) = &operation.request else { continue };
        let item = tables.entry(&write.table).or_default().entry(write.item).or_default();
        let written = Written { operation, write };
        if let Some(element) = operation.request.added()
            && item.additions.insert(element, written).is_some()
        {
            results.error = Some(format!("{operation} repeats the element of another write"));
            return;
        }
        if !Form::ADDITIONS.contains(&write.form) {
            item.removals.push(written);
        }
    }
    let mut rules = Rules { timeline, catalogue, results, judged: BTreeMap::new() };
    let empty = BTreeMap::new();
    // The final reads come first, so that a lost element is not also reported as stale.
    let mut operations: Vec<_> = timeline.operations.iter().filter(|it| it.is_ok()).collect();
    operations.sort_by_key(|operation| !operation.is_final);
    for operation in operations {
        let items = operation.request.table().and_then(|table| tables.get(table)).unwrap_or(&empty);
        if let Request::Write(write) = &operation.request {
            rules.check_returned(operation, write.item, items.get(&write.item), &write.old);
        } else if let Request::Read(read) = &operation.request {
            rules.check_read(operation, read, items);
        }
    }
    let additions = tables.values().flat_map(BTreeMap::values).flat_map(|it| it.additions.values());
    rules.check_all_were_read(additions.map(|addition| addition.operation));
}

impl Rules<'_> {
    fn check_read(&mut self, operation: &Operation, read: &Read, items: &BTreeMap<u64, Item<'_>>) {
        self.results.checked(Class::Duplicated);
        self.results.checked(Class::Phantom);
        let mut found = BTreeMap::new();
        for (number, elements) in &read.found {
            self.check_returned(operation, *number, items.get(number), elements);
            if found.insert(*number, elements.as_slice()).is_some() {
                let text = format!("{operation} returned item {number} twice.");
                self.results.found(Class::Duplicated, text, &[], operation);
            }
        }
        if !operation.is_strict {
            return;
        }
        let numbers = read.item.map_or(0..=u64::MAX, |number| number..=number);
        for (number, item) in items.range(numbers) {
            let shown = found.get(number).copied();
            for (element, addition) in &item.additions {
                if !addition.operation.is_ok() {
                    continue;
                }
                let is_shown = shown.is_some_and(|elements| elements.contains(element));
                self.check_kept(item, *addition, operation, is_shown, shown.is_some());
                if operation.is_final {
                    self.check_removed(item, *addition, operation, is_shown);
                }
            }
        }
    }

    /// Checks that each returned element was written and appears only once.
    fn check_returned(
        &mut self,
        read: &Operation,
        number: u64,
        item: Option<&Item<'_>>,
        elements: &[u32],
    ) {
        let mut seen = BTreeSet::new();
        for element in elements {
            let addition = item.and_then(|item| item.additions.get(element));
            let Some(addition) = addition.filter(|it| it.operation.may_affect(read)) else {
                let text = format!(
                    "{read} returned element {element} of item {number}, which no write can have \
                     stored."
                );
                let failed: Vec<_> = addition.iter().map(|addition| addition.operation).collect();
                self.results.found(Class::Phantom, text, &failed, read);
                continue;
            };
            let addition = addition.operation;
            if !seen.insert(element) && self.is_new(Class::Duplicated, addition) {
                let text = format!("{addition} counts more than once in {read}.");
                self.results.found(Class::Duplicated, text, &[addition], read);
            }
        }
    }

    /// Checks that a strict read returns a settled element which nothing can have removed.
    fn check_kept(
        &mut self,
        item: &Item<'_>,
        added: Written<'_>,
        read: &Operation,
        is_shown: bool,
        is_item_shown: bool,
    ) {
        let addition = added.operation;
        if !self.timeline.is_settled(addition, read) {
            return;
        }
        let Some(creation) = self.catalogue.creation(addition, read) else { return };
        let deletion = self.catalogue.deletion_before(creation);
        let removals = || item.removals.iter().filter(|it| it.operation.may_affect(read));
        if deletion.is_some_and(|deletion| self.timeline.may_have_forgotten(deletion, addition))
            || removals().any(|removal| {
                self.may_remove(*removal, added, read) && !self.is_renewed(item, *removal, read)
            })
        {
            return;
        }
        let expiry = removals().find(|removal| {
            removal.expiry_ns().is_some_and(|time| !self.timeline.may_have_reached(time, read))
        });
        let missing = if read.is_final { Class::Lost } else { Class::StaleStrict };
        self.count(missing, addition);
        if expiry.is_some() {
            self.count(Class::ExpiredEarly, addition);
        }
        if deletion.is_some() {
            self.count(Class::DeletedTable, addition);
        }
        if is_shown {
            return;
        }
        let (class, causes, why) = match (deletion, expiry.filter(|_| !is_item_shown)) {
            (Some(deletion), _) if read.is_final => {
                (Class::DeletedTable, vec![deletion, creation], "after its table was re-created")
            }
            (_, Some(expiry)) => {
                (Class::ExpiredEarly, vec![expiry.operation], "and its item has not expired")
            }
            _ if read.is_final => (missing, Vec::new(), "and never overwritten"),
            _ => (missing, Vec::new(), "before the cluster was quiet"),
        };
        // Each missing element is reported in one class only.
        if self.is_new(Class::Lost, addition) {
            let text = format!("{addition} was acknowledged {why}, but {read} misses it.");
            self.results.found(class, text, &[&causes[..], &[addition]].concat(), read);
        }
    }

    /// Whether an overwrite or an expiry may have removed an element by the end of a read.
    fn may_remove(&self, removal: Written<'_>, added: Written<'_>, read: &Operation) -> bool {
        let applies = match removal.expiry_ns() {
            Some(time_ns) => self.timeline.may_have_reached(time_ns, read),
            None => removal.overwrites(added),
        };
        if !applies {
            return false;
        }
        // An edit that needs an existing attribute is a no-op once the attribute is removed, so a
        // later timestamp alone does not guarantee that its element survives.
        let end_ns = removal.operation.completed.time_ns.max(removal.expiry_ns().unwrap_or(-1));
        let has_read = added.operation.is_finished() && added.has_read(removal);
        let has_survived =
            added.write.element.is_some_and(|it| removal.operation.survivors.contains(&it));
        let is_later = ((has_read || has_survived) && removal.has_one_timestamp())
            || (!added.write.form.needs_attribute()
                && self.timeline.is_stamped_after(added.operation, end_ns));
        !(is_later && removal.operation.is_over())
    }

    /// Whether a read must see a write that replaced this expiry before it had passed.
    fn is_renewed(&self, item: &Item<'_>, expiry: Written<'_>, read: &Operation) -> bool {
        let Some(time_ns) = expiry.expiry_ns() else { return false };
        let renews = |renewal: &Written<'_>| {
            renewal.write.form == Form::Expire
                && renewal.operation.is_over()
                && self
                    .timeline
                    .is_stamped_after(renewal.operation, expiry.operation.completed.time_ns)
                && !self.timeline.may_have_reached(time_ns, renewal.operation)
                && self.timeline.is_settled(renewal.operation, read)
        };
        // With a sort key, a deletion can cancel the renewal alone.
        let may_be_deleted = item.removals.iter().any(|it| it.write.form == Form::DeleteItem);
        expiry.operation.is_over()
            && !self.timeline.has_old_nodes
            && !may_be_deleted
            && item.removals.iter().any(renews)
    }

    /// Checks that a final read does not return an element which was certainly removed.
    fn check_removed(
        &mut self,
        item: &Item<'_>,
        added: Written<'_>,
        read: &Operation,
        is_shown: bool,
    ) {
        let addition = added.operation;
        let creation = self.catalogue.creation(read, read);
        let Some(creation) = creation.filter(|_| addition.is_finished()) else { return };
        let removal = if addition.precedes(creation) {
            let deletion = self.catalogue.deletion_before(creation);
            deletion.filter(|deletion| !self.timeline.may_have_forgotten(deletion, read))
        } else {
            let is_sorted = matches!(creation.request, Request::CreateTable { sorted: true, .. });
            self.winning_overwrite(item, added, is_sorted).filter(|it| it.precedes(read))
        };
        let Some(removal) = removal else { return };
        self.count(Class::Resurrected, addition);
        if is_shown && self.is_new(Class::Resurrected, addition) {
            let text = format!("{addition} was removed by {removal}, but {read} returned it.");
            self.results.found(Class::Resurrected, text, &[addition, removal], read);
        }
    }

    /// Returns an overwrite that has certainly and permanently removed the element, if any.
    fn winning_overwrite<'a>(
        &self,
        item: &Item<'a>,
        added: Written<'_>,
        is_sorted: bool,
    ) -> Option<&'a Operation> {
        // These removals leave no tombstone, so merging a concurrent version can undo them.
        let drops_markers = |removal: &Written<'_>| {
            removal.write.form == Form::Expire
                || (is_sorted && removal.write.form == Form::DeleteItem)
        };
        if item.removals.iter().any(drops_markers) {
            return None;
        }
        let wins = |removal: &&Written<'_>| {
            // These removals are only certain to remove the elements that they have read.
            let needs_to_read =
                is_sorted || matches!(removal.write.form, Form::RemoveMap | Form::DeleteFromSet);
            let added_ns = added.operation.completed.time_ns;
            removal.operation.is_finished()
                && removal.overwrites(added)
                && (removal.has_read(added)
                    || (!needs_to_read
                        && self.timeline.is_stamped_after(removal.operation, added_ns)))
        };
        item.removals.iter().find(wins).map(|removal| removal.operation)
    }

    /// Makes the verdict unknown if a table that still exists has no final scan after an addition.
    fn check_all_were_read<'a>(&mut self, additions: impl Iterator<Item = &'a Operation>) {
        let operations = &self.timeline.operations;
        let Some(last) = operations.iter().max_by_key(|it| it.completed.position) else { return };
        let scans = operations.iter().filter(|it| it.is_final && it.is_strict && it.is_ok());
        let scans = scans.filter(|it| matches!(it.request, Request::Read(Read { item: None, .. })));
        let scans: BTreeMap<_, _> = scans.map(|scan| (scan.request.table(), scan)).collect();
        let is_unread = |addition: &&Operation| {
            addition.is_ok()
                && self.catalogue.creation(addition, last).is_some()
                && scans.get(&addition.request.table()).is_none_or(|scan| !addition.precedes(scan))
        };
        let unread: BTreeSet<_> =
            additions.filter(is_unread).filter_map(|addition| addition.request.table()).collect();
        if !unread.is_empty() {
            let tables = Vec::from_iter(unread).join(", ");
            self.results.error = Some(format!("no final strict scan of {tables}"));
        }
    }

    /// Counts an addition as checked for a class, once.
    fn count(&mut self, class: Class, addition: &Operation) {
        self.judged.entry((class, addition.invoked.position)).or_insert_with(|| {
            self.results.checked(class);
            false
        });
    }

    /// Marks an addition as anomalous. Returns whether it was not marked in this class before.
    fn is_new(&mut self, class: Class, addition: &Operation) -> bool {
        self.judged.insert((class, addition.invoked.position), true) != Some(true)
    }
}

impl Written<'_> {
    /// The expiry that this write sets, on the history's clock.
    fn expiry_ns(self) -> Option<i64> {
        self.write.expires_ms.map(|ms| ms.saturating_mul(MS))
    }

    /// Whether there was one attempt, or the other of two has read its element and hence its id.
    fn has_one_timestamp(self) -> bool {
        let element = self.operation.request.added();
        !self.write.retried || element.is_some_and(|element| self.write.old.contains(&element))
    }

    /// Whether this write overwrites the path of another write's element.
    fn overwrites(self, added: Self) -> bool {
        let form = added.write.form;
        let covers = match self.write.form {
            Form::PutItem | Form::DeleteItem => true,
            Form::ReplaceNumber => form.is_numeric(),
            Form::ReplaceList => {
                matches!(form, Form::Append | Form::AppendOrCreate | Form::ReplaceList)
            }
            Form::RemoveMap => form == Form::SetInMap,
            Form::DeleteFromSet => {
                matches!(form, Form::AddToSet | Form::PutItem)
                    && self.write.element == added.write.element
            }
            Form::AddToSet
            | Form::AddToNumber
            | Form::Increment
            | Form::IncrementOrCreate
            | Form::Append
            | Form::AppendOrCreate
            | Form::SetInMap
            | Form::CreateMap
            | Form::Expire => false,
        };
        covers && !std::ptr::eq(self.operation, added.operation)
    }

    /// Whether this write began after `earlier` completed, and read its element.
    fn has_read(self, earlier: Self) -> bool {
        let element = earlier.operation.request.added();
        earlier.operation.precedes(self.operation)
            && element.is_some_and(|element| self.write.old.contains(&element))
    }
}
