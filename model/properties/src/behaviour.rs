//! Recorded behaviour: a digest of each step's inputs, effects and writes, and of every result that
//! goes to a client, for comparing two builds of the core.
//!
//! Messages and records enter a digest in their wire or disk encoding, and everything else as text.
//! A digest therefore does not depend on the core's internal state or on any `Hash` implementation,
//! both of which change whenever a field is added.

use std::fmt::{self, Write as _};

use cartwheel_protocol::{
    Effect, Input,
    client::{
        cart::{Line, SessionRead},
        retry::Failure,
    },
    format::{
        encode_member_message, encode_message, encode_persistent_state, encode_record,
        encode_request, encode_response,
    },
    id::NodeId,
    key::{Key, RecordKey},
    membership::MemberEffect,
    record::Record,
    request::Response,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::panics::CorePanic;

/// The steps of one exploration, in the order in which they were taken.
#[derive(Clone, Debug, Default)]
pub struct Behaviour {
    /// The digest of each finished step.
    pub steps: Vec<u64>,
    /// The inputs, effects, writes and results of the described step, one line each.
    pub description: Vec<String>,
    /// The virtual time of the described step, in microseconds; 0 in the model.
    pub described_at_us: u64,
    described: Option<usize>,
    digest: u64,
    buffer: String,
}

impl Behaviour {
    /// Returns an empty recording that also describes the step with index `described` as text.
    pub fn new(described: Option<usize>) -> Self {
        Self { described, ..Self::default() }
    }

    /// Records an input of a replica.
    pub fn input(&mut self, at: NodeId, input: &Input) {
        self.describe(format_args!("{at} takes {input}"));
        if let Input::Message { from, message } = input {
            self.add(format_args!("{at} from {from}"), &encode_message(message));
        } else if let Input::Request { number, request } = input {
            self.add(format_args!("{at} request {number}"), &encode_request(request));
        } else {
            self.add(format_args!("{at} takes {input}"), &[]);
        }
    }

    /// Records an effect of a replica.
    pub fn effect(&mut self, at: NodeId, effect: &Effect) {
        self.describe(format_args!("{at} {effect}"));
        match effect {
            Effect::Send { to, message } => {
                self.add(format_args!("to {to}"), &encode_message(message));
            }
            Effect::Reply { number, response } => {
                self.add(format_args!("reply {number}"), &encode_response(response));
            }
            Effect::Sync(_)
            | Effect::SetTimer { .. }
            | Effect::CancelTimer(_)
            | Effect::Report(_) => self.add(format_args!("{effect}"), &[]),
        }
    }

    /// Records a write of a replica; `None` removes the record.
    pub fn write(&mut self, at: NodeId, key: &RecordKey, record: Option<&Record>) {
        match record {
            Some(record) => self.describe(format_args!("{at} writes {key} {record}")),
            None => self.describe(format_args!("{at} removes {key}")),
        }
        self.add(format_args!("{key}"), &record.map(encode_record).unwrap_or_default());
    }

    /// Records an effect of a node's membership.
    pub fn member_effect(&mut self, at: NodeId, effect: &MemberEffect) {
        let mut line = |text: fmt::Arguments<'_>, bytes: &[u8]| {
            self.describe(format_args!("{at} {text}"));
            self.add(format_args!("{at} {text}"), bytes);
        };
        match effect {
            MemberEffect::Send { to, message } => {
                self.describe(format_args!("{at} → {to} {message}"));
                let bytes = encode_member_message(&message.clone().into());
                self.add(format_args!("{at} to {to}"), &bytes);
            }
            MemberEffect::Save { saved, token: _ } => {
                let view = saved.view.id();
                line(
                    format_args!("saves {view} promised {}", saved.promised),
                    &encode_persistent_state(saved),
                );
            }
            MemberEffect::View(view) => line(format_args!("gives its shards {}", view.id()), &[]),
            MemberEffect::Suspect { node, suspected } => {
                let verb = if *suspected { "suspects" } else { "trusts" };
                line(format_args!("{verb} {node}"), &[]);
            }
            MemberEffect::Addresses => line(format_args!("has new addresses"), &[]),
            MemberEffect::Displaced(newer) => line(format_args!("is displaced by {newer}"), &[]),
            MemberEffect::Disagrees { node, epoch: _ } => {
                line(format_args!("disagrees with {node}"), &[]);
            }
            MemberEffect::SetTimer { timer, after_ms } => {
                line(format_args!("set {timer} {after_ms} ms"), &[]);
            }
            MemberEffect::Choose { choice: _, among } => {
                line(format_args!("chooses among {among}"), &[]);
            }
            MemberEffect::ReadClock { asker } => {
                line(format_args!("reads the clock for {asker}"), &[]);
            }
        }
    }

    /// Records that the core has panicked, which takes the place of a step's effects.
    pub fn panic(&mut self, panic: &CorePanic) {
        self.result(format_args!("{} panics at {}", panic.node, panic.report));
    }

    /// Records the response to a client's call, which admission or the request queue may have made.
    pub fn response(&mut self, at: NodeId, number: u64, response: &Response) {
        self.result(format_args!("{at} answers call {number}: {response}"));
        self.add(format_args!(""), &encode_response(response));
    }

    /// Records how a client's attempts at an operation have ended.
    pub fn outcome(&mut self, key: &Key, outcome: &Result<Response, Failure>) {
        match outcome {
            Ok(response) => self.result(format_args!("a client of {key} gets: {response}")),
            Err(failure) => self.result(format_args!("a client of {key} fails: {failure}")),
        }
    }

    /// Records what a session makes of a read.
    pub fn session_read(&mut self, read: &SessionRead) {
        let SessionRead { shown, from_session, hidden } = read;
        self.result(format_args!(
            "a session shows [{}], supplies [{}] and hides [{}]",
            list(shown),
            list(from_session),
            list(hidden)
        ));
    }

    /// Records the token that a client keeps after an operation.
    pub fn token(&mut self, token: &[u8]) {
        self.describe(format_args!("the session's token has {} bytes", token.len()));
        self.add(format_args!("token"), token);
    }

    /// Records the lines that a client is shown.
    pub fn lines(&mut self, lines: &[Line]) {
        for Line { sku, attributes, quantity, additions } in lines {
            let attributes = attributes.as_deref().unwrap_or_default();
            let additions = list(additions);
            self.result(format_args!("a line shows {quantity} × {sku}{attributes} [{additions}]"));
        }
    }

    /// Records a result, such as one that goes to a client, of which `text` omits nothing.
    pub fn result(&mut self, text: fmt::Arguments<'_>) {
        self.describe(text);
        self.add(text, &[]);
    }

    /// Ends the current step, which happened at this virtual time in microseconds.
    pub fn end_step(&mut self, at_us: u64) {
        if self.is_described() {
            self.described_at_us = at_us;
        }
        self.steps.push(std::mem::take(&mut self.digest));
    }

    /// Returns one digest of all steps in their order.
    pub fn digest(&self) -> u64 {
        self.steps.iter().fold(0, |digest, step| xxh3_64_with_seed(&step.to_le_bytes(), digest))
    }

    /// Returns one digest of the distinct steps, whatever their order and frequency.
    pub fn digest_of_set(mut self) -> u64 {
        self.steps.sort_unstable();
        self.steps.dedup();
        self.digest()
    }

    fn is_described(&self) -> bool {
        self.described == Some(self.steps.len())
    }

    fn describe(&mut self, line: fmt::Arguments<'_>) {
        if self.is_described() {
            self.description.push(line.to_string());
        }
    }

    fn add(&mut self, text: fmt::Arguments<'_>, bytes: &[u8]) {
        self.buffer.clear();
        self.buffer.write_fmt(text).expect("writing to a string cannot fail");
        let digest = xxh3_64_with_seed(self.buffer.as_bytes(), self.digest);
        self.digest = xxh3_64_with_seed(bytes, digest);
    }
}

fn list(items: &[impl fmt::Display]) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
