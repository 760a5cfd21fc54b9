//! Decides whether a history is that of a set workload.
//!
//! Jepsen's set checkers skip or misread whatever else they are given, and still give a verdict.
//! Ours give none unless they have understood every operation.

use std::{
    collections::HashMap,
    mem::{Discriminant, discriminant},
};

use crate::{
    format::at_event,
    history::{Event, EventType, Process, Value, cart::CartValue},
};

/// Follows the operations of a set history.
#[derive(Debug, Default)]
pub(super) struct SetWorkload {
    /// The element of each addition in flight, by process.
    adding: HashMap<u64, Value>,
    /// The types of the added elements.
    added: Vec<Discriminant<Value>>,
    /// The first element of each type that a read returned, with the index of its event.
    returned: Vec<(Value, u64)>,
    /// The index of the first successful read that returned nil.
    nil_read: Option<u64>,
    /// Whether a successful read returned anything else.
    has_result: bool,
}

impl SetWorkload {
    /// Takes the next event. Fails if it is a client's, but no operation on a set.
    pub(super) fn observe(&mut self, event: &Event) -> Result<(), String> {
        let Process::Client(process) = event.process else { return Ok(()) };
        let observed = match (event.f.as_str(), event.event_type) {
            ("add", EventType::Invoke) => self.invoke(process, event),
            ("add", EventType::Ok) => self.acknowledge(process, &event.value),
            ("add", EventType::Fail | EventType::Info) => {
                self.adding.remove(&process);
                Ok(())
            }
            ("read", EventType::Ok) => {
                self.read(event);
                Ok(())
            }
            ("read", EventType::Invoke | EventType::Fail | EventType::Info) => Ok(()),
            (f @ ("write" | "cas"), _) => Err(format!(
                "f is {f}, not add or read; for registers, use the checker cas-register"
            )),
            (f, _) => Err(format!("f is {f}, not add or read")),
        };
        observed.map_err(|reason| at_event(event.index, &reason))
    }

    /// Ends the history. Fails if reads and additions do not mean the same by an element.
    pub(super) fn finish(&self) -> Result<(), String> {
        // Nil may stand for an empty set, but a completion may also just repeat its invocation.
        if let Some(index) = self.nil_read
            && !self.has_result
            && !self.added.is_empty()
        {
            let reason = "every read returned nil; record its elements in `value`, or [] if none";
            return Err(at_event(index, reason));
        }

        let is_foreign = |it: &Value| *it != Value::Nil && !self.added.contains(&discriminant(it));
        let Some((element, index)) = self.returned.iter().find(|(it, _)| is_foreign(it)) else {
            return Ok(());
        };
        // Then there is nothing to compare with, and the element is simply unexpected.
        if self.added.is_empty() {
            return Ok(());
        }
        let reason = format!(
            "the read returned {element}, but no added element has that type; record elements \
             alike in both, and if values are [key, value], give each key its own file"
        );
        Err(at_event(*index, &reason))
    }

    fn invoke(&mut self, process: u64, event: &Event) -> Result<(), String> {
        let element = &event.value;
        if *element == Value::Nil {
            return Err("the value of an add is nil, not an element".to_owned());
        }
        if !element.is_scalar() && CartValue::from_event(event).is_ok() {
            return Err("it adds to a cart, not to a set; use the checker cart".to_owned());
        }
        if !self.added.contains(&discriminant(element)) {
            self.added.push(discriminant(element));
        }
        self.adding.insert(process, element.clone());
        Ok(())
    }

    fn acknowledge(&mut self, process: u64, element: &Value) -> Result<(), String> {
        match self.adding.remove(&process) {
            Some(invoked) if invoked == *element => Ok(()),
            Some(invoked) => Err(format!(
                "process {process} invoked add {invoked:#} but completed add {element:#}"
            )),
            None => Err(format!("process {process} had not begun an add")),
        }
    }

    fn read(&mut self, event: &Event) {
        if event.value == Value::Nil {
            self.nil_read.get_or_insert(event.index);
        } else {
            self.has_result = true;
        }
        for element in event.value.elements().into_iter().flatten() {
            if self.returned.iter().all(|(known, _)| discriminant(known) != discriminant(element)) {
                self.returned.push((element.clone(), event.index));
            }
        }
    }
}
