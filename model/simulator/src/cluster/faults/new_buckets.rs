//! New buckets: the adversary creates a bucket, and writes to it while some nodes do not know it.
//!
//! Each new bucket copies the settings of an initial one, its *template*, and never changes. Its
//! writes are in no history, but each acknowledgement is checked against its sender's disk, and the
//! write must be as durable as one to the template.

use cartwheel_environment::rng::Rng;
use cartwheel_protocol::{
    bucket::{Bucket, BucketName, Kind},
    id::PutId,
    key::Key,
    request::{Operation, Request},
    ring::Command,
    view::View,
};

use crate::{
    cluster::{
        Cluster, Purpose,
        inputs::requests::{TIMEOUT_MS, small_addition, unique_id},
    },
    event::{Event, Run, TargetedFault},
};

/// A new bucket's name is this prefix and the name of its template.
const PREFIX: &str = "new-";
/// The number of keys in a new bucket, each of which may have other owners.
const KEYS: u64 = 8;

impl Cluster {
    /// Sometimes returns the creation of a bucket that the node on `host` does not know.
    pub(crate) fn maybe_create_bucket(&self, host: usize, rng: &mut Rng) -> Option<Command> {
        if !self.creates_buckets() || rng.chance(0.25) {
            return None;
        }
        let template = rng.pick(&self.settings.buckets)?;
        let name = new_name(template);
        let view = self.hosts[host].process.as_ref()?.membership.view()?;
        let is_known = view.next().unwrap_or(view.layout()).bucket(&name).is_some();
        (!is_known).then(|| Command::BucketCreate(Bucket { name, ..template.clone() }))
    }

    /// Schedules a write to each new bucket in the `view` that a node has adopted, if another node
    /// does not know that bucket yet.
    pub(crate) fn plan_early_writes(&mut self, of: Run, view: &View) {
        if !self.creates_buckets() {
            return;
        }
        for template in 0..self.settings.buckets.len() {
            let name = new_name(&self.settings.buckets[template]);
            let is_behind = |other: &View| other.bucket(&name).is_none();
            let has_straggler =
                self.memberships().any(|node| node.view().is_some_and(|other| is_behind(other)));
            if has_straggler && !is_behind(view) {
                let fault = TargetedFault::EarlyWrite(template);
                self.events.add(self.now_us, Event::Inject { of, fault });
            }
        }
    }

    /// Sends the node on `host` a write to the new bucket of a template.
    pub(crate) fn write_to_new_bucket(&mut self, host: usize, template: usize) {
        let mut rng = self.random(Purpose::Adversary, host as u64);
        let template = &self.settings.buckets[template];
        let id = unique_id(self.requests);
        let operation = match template.kind {
            Kind::Cart => {
                let add = [small_addition(id)].into();
                Operation::Change { cancel: [].into(), add, context: None }
            }
            Kind::Register => Operation::put(None, PutId(id), &[]),
        };
        let key = Key::new(new_name(template), [rng.below(KEYS) as u8]);
        let strict = rng.chance(0.3);
        self.request(
            host,
            Request { key, operation, quorum: None, strict, timeout_ms: TIMEOUT_MS },
        );
    }

    fn creates_buckets(&self) -> bool {
        self.adversary().is_some_and(|adversary| adversary.creates_buckets)
    }
}

/// Returns the template of the bucket `name` among the `initial` buckets, if it is a new bucket.
pub(crate) fn template_of<'a>(name: &BucketName, initial: &'a [Bucket]) -> Option<&'a Bucket> {
    let template = name.as_str().strip_prefix(PREFIX)?;
    initial.iter().find(|bucket| bucket.name.as_str() == template)
}

fn new_name(template: &Bucket) -> BucketName {
    BucketName::new(&format!("{PREFIX}{}", template.name)).expect("a valid name")
}
