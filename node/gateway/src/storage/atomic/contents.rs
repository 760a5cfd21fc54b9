//! The value of an atomic table's register: the items of one partition key, and receipts for its
//! latest writes.
//!
//! A *receipt* is a write's id and its response. A retry that finds its receipt gets that response
//! and changes nothing (rule A4). A refused write has a receipt too: otherwise a delayed attempt
//! could take effect after another one has told the client that it failed.
//!
//! A client takes the response to a conditional write for the current state: that it holds a lock,
//! for example. Once such a response is old and its item has changed, it is no longer replayed.

use std::collections::{BTreeMap, VecDeque};

use cartwheel_client::Atomic;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::{
    clock::Now,
    error::{ApiError, Kind, Result},
    items::{OnFailure, ReturnValues, Write, Written, has_expired},
    storage::ItemWrite,
    tables::{Place, Table},
    value::{Attributes, Scalar},
};

/// The number of latest writes that have a receipt.
pub(in crate::storage) const MAX_RECEIPTS: usize = 1_024;
/// The most bytes of stored responses. Every request of a round carries them.
pub(in crate::storage) const MAX_RESPONSE_BYTES: usize = 64 << 10;
/// The size of a response without attributes. Such a response is kept as long as its receipt.
const EMPTY_RESPONSE_BYTES: usize = 3;
/// The most bytes of encoded items. The rest suffices for the header and for all receipts, which
/// take 13 bytes each apart from the responses that have attributes.
const MAX_ITEM_BYTES: usize = Atomic::MAX_VALUE - (16 << 10);
/// The first byte of an encoded value.
const FORMAT: u8 = 1;
/// The age up to which a conditional write's response is replayed although its item has changed,
/// in seconds. It covers a retry after one request timeout.
const MAX_REPLAY_AGE_S: u64 = 10;

/// Items by sort key.
pub(super) type Items = BTreeMap<Option<Scalar>, Attributes>;

/// The decoded value of a register. The default is that of a key that was never written.
#[derive(Debug, Default)]
pub(in crate::storage) struct Contents {
    items: Items,
    /// The encoded size of `items`.
    item_bytes: usize,
    /// The receipts, oldest first.
    receipts: VecDeque<Receipt>,
    /// The time of the latest write, in microseconds since the Unix epoch.
    written_micros: u64,
}

/// The items that a round has decided, by sort key. Each stays encoded until a read selects it.
#[derive(Debug)]
pub(in crate::storage) struct Snapshot(BTreeMap<Option<Scalar>, Vec<u8>>);

#[derive(Debug, Deserialize, Serialize)]
struct Receipt {
    id: [u8; 8],
    /// The encoded [`Response`], unless it was dropped for its size or age.
    response: Option<Vec<u8>>,
}

/// The part of a write's result that its client receives.
#[derive(Deserialize, Serialize)]
enum Response {
    Written {
        old: Attributes,
        new: Attributes,
    },
    ConditionFailed(Attributes),
    Invalid(String),
    CollectionFull(String),
    /// The response to a conditional write. Since wire version 2.
    Conditional {
        /// The cluster's time of the write in seconds since the Unix epoch, or 0 if it was unknown.
        written_s: u64,
        /// The [fingerprint](Contents::fingerprint) of the item after the write.
        item: [u8; 4],
        /// One of the other variants, encoded.
        response: Vec<u8>,
    },
}

/// The encoding of a value: the format, the proposal's number, and the fields of [`Contents`].
type Encoded = (u8, usize, u64, Vec<Attributes>, VecDeque<Receipt>);

impl Contents {
    /// Decodes the value of a register.
    ///
    /// # Errors
    /// The value was not written by a gateway.
    pub(in crate::storage) fn decode(table: &Table, value: Option<&[u8]>) -> Result<Self> {
        let Some(value) = value else { return Ok(Self::default()) };
        let Ok(((FORMAT, _, written_micros, items, receipts), [])) =
            postcard::take_from_bytes::<Encoded>(value)
        else {
            return Err(undecodable());
        };
        let item_bytes = items.iter().map(encoded_size).sum();
        let items = items.into_iter().map(|item| (table.sort_key(&item), item)).collect();
        Ok(Self { items, item_bytes, receipts, written_micros })
    }

    /// Encodes the contents as the proposal with this number. The oldest receipts and the responses
    /// that do not fit are dropped first.
    pub(super) fn encode(&mut self, proposal: usize) -> Vec<u8> {
        self.receipts.drain(..self.receipts.len().saturating_sub(MAX_RECEIPTS));
        self.limit_responses(
            MAX_RESPONSE_BYTES.min(MAX_ITEM_BYTES.saturating_sub(self.item_bytes)),
        );
        let items: Vec<_> = self.items.values().collect();
        encode(&(FORMAT, proposal, self.written_micros, items, &self.receipts))
    }

    /// Returns the number that [`Self::encode`] has given to a value.
    pub(super) fn proposal_number(value: &[u8]) -> Option<usize> {
        postcard::from_bytes::<(u8, usize)>(value).ok().map(|(_, number)| number)
    }

    /// Returns the items for the reads of a round.
    pub(super) fn into_snapshot(self) -> Snapshot {
        Snapshot(self.items.into_iter().map(|(sort, item)| (sort, encode(&item))).collect())
    }

    /// Returns the items that have expired at `now`.
    pub(super) fn expired(&self, table: &Table, now: Now) -> Items {
        let expired = self.items.iter().filter(|(_, item)| has_expired(table, item, now));
        expired.map(|(sort, item)| (sort.clone(), item.clone())).collect()
    }

    /// Drops those of the `expired` items that are unchanged, and returns their number.
    pub(super) fn remove(&mut self, expired: &Items) -> u64 {
        let mut count = 0;
        self.items.retain(|sort, item| {
            let is_expired = expired.get(sort) == Some(&*item);
            if is_expired {
                self.item_bytes -= encoded_size(item);
                count += 1;
            }
            !is_expired
        });
        count
    }

    /// Drops the attributes in responses unless there was a write since `cutoff`, so that they do
    /// not outlive a deleted item for good. Returns whether there were any.
    pub(super) fn drop_responses_before(&mut self, cutoff: Now) -> bool {
        self.written_micros < cutoff.micros && self.limit_responses(0)
    }

    /// Applies a write, unless an earlier attempt has a receipt. The result of such a retry has
    /// only the attributes that the write returns.
    ///
    /// # Errors
    /// The condition does not hold, or the write is invalid for this item or exceeds a limit. The
    /// items are then unchanged. [`Kind::Internal`] means that a retry's response was dropped or
    /// is outdated.
    pub(in crate::storage) fn write(&mut self, write: &ItemWrite) -> Result<Written> {
        let id = write.id.0.as_u64_pair().1.to_le_bytes();
        if let Some(at) = self.receipts.iter().position(|receipt| receipt.id == id) {
            return self.replay(at, write);
        }
        let result = self.apply(write);
        let mut response = encode(&Response::new(write, &result));
        if write.condition.is_some() && write.wire_version >= 2 {
            let written_s = if write.now.is_cluster_time { write.now.seconds() } else { 0 };
            let item = self.fingerprint(&write.place);
            response = encode(&Response::Conditional { written_s, item, response });
        }
        let response = (response.len() <= MAX_RESPONSE_BYTES).then_some(response);
        self.receipts.push_back(Receipt { id, response });
        self.written_micros = write.now.micros;
        result
    }

    /// Answers a retry from the receipt at this position.
    fn replay(&self, at: usize, retry: &ItemWrite) -> Result<Written> {
        let mut stored = self.receipts[at].response()?;
        if let Response::Conditional { written_s, item, response } = stored {
            let is_recent = retry.now.is_cluster_time
                && retry.now.seconds().abs_diff(written_s) < MAX_REPLAY_AGE_S;
            // The next holder of a lock may have written an equal item.
            let is_unchanged = || {
                item == self.fingerprint(&retry.place)
                    && !self.receipts.range(at + 1..).any(|later| later.has_written(item))
            };
            if !is_recent && !is_unchanged() {
                return Err(outcome_unknown("the item has changed since"));
            }
            stored = Response::decode(&response)?;
        }
        match stored {
            Response::Written { old, new } => Ok(Written { old, new }),
            Response::ConditionFailed(item) => Err(ApiError::condition_failed(item)),
            Response::Invalid(why) => Err(ApiError::invalid(why)),
            Response::CollectionFull(why) => Err(ApiError::new(Kind::CollectionFull, why)),
            Response::Conditional { .. } => Err(undecodable()),
        }
    }

    /// Returns a hash of a key and of its item, which may be missing.
    fn fingerprint(&self, place: &Place) -> [u8; 4] {
        let hash = digest(&SHA256, &encode(&(&place.key, self.items.get(&place.sort))));
        std::array::from_fn(|at| hash.as_ref()[at])
    }

    fn apply(&mut self, write: &ItemWrite) -> Result<Written> {
        let place = &write.place;
        let stored = self.items.get(&place.sort);
        let other_bytes = self.item_bytes - stored.map_or(0, encoded_size);
        let old = stored.cloned().unwrap_or_default();
        if let Some(condition) = &write.condition
            && !condition.holds(&old)?
        {
            let item = match write.returns.on_failure {
                OnFailure::None => Attributes::new(),
                OnFailure::AllOld => old,
            };
            return Err(ApiError::condition_failed(item));
        }
        let new = write.write.evaluate(&place.key, &old)?;
        if new.is_empty() {
            self.items.remove(&place.sort);
            self.item_bytes = other_bytes;
            return Ok(Written { old, new });
        }
        let item_bytes = other_bytes + encoded_size(&new);
        if item_bytes > MAX_ITEM_BYTES {
            let why = format!(
                "In an atomic table, the items of one partition key take at most {MAX_ITEM_BYTES} \
                 bytes as stored; with this write they would take {item_bytes}"
            );
            return Err(ApiError::new(Kind::CollectionFull, why));
        }
        self.items.insert(place.sort.clone(), new.clone());
        self.item_bytes = item_bytes;
        Ok(Written { old, new })
    }

    /// Keeps the newest responses that fit into `room` bytes. Returns whether any was dropped.
    fn limit_responses(&mut self, mut room: usize) -> bool {
        let mut has_dropped = false;
        for receipt in self.receipts.iter_mut().rev() {
            match receipt.response.as_ref().map_or(0, Vec::len) {
                ..=EMPTY_RESPONSE_BYTES => {}
                bytes if bytes <= room => room -= bytes,
                _ => {
                    receipt.response = None;
                    has_dropped = true;
                }
            }
        }
        has_dropped
    }
}

impl Snapshot {
    /// Returns the size of the encoded items.
    pub(in crate::storage) fn bytes(&self) -> usize {
        self.0.values().map(Vec::len).sum()
    }

    /// Returns the items in the order of their sort keys.
    pub(in crate::storage) fn items(&self) -> Vec<Attributes> {
        self.0.values().map(|item| Self::decode(item)).collect()
    }

    /// Returns the item with this sort key.
    pub(in crate::storage) fn item(&self, sort: Option<&Scalar>) -> Option<Attributes> {
        self.0.get(&sort.cloned()).map(|item| Self::decode(item))
    }

    fn decode(item: &[u8]) -> Attributes {
        postcard::from_bytes(item).expect("a snapshot has encoded its own items")
    }
}

impl Receipt {
    fn response(&self) -> Result<Response> {
        let dropped = || outcome_unknown("its response is no longer stored");
        Response::decode(self.response.as_deref().ok_or_else(dropped)?)
    }

    /// Returns whether a conditional write succeeded, and left an item with this fingerprint.
    fn has_written(&self, fingerprint: [u8; 4]) -> bool {
        let Ok(Response::Conditional { item, response, .. }) = self.response() else {
            return false;
        };
        item == fingerprint && matches!(Response::decode(&response), Ok(Response::Written { .. }))
    }
}

impl Response {
    fn decode(bytes: &[u8]) -> Result<Self> {
        postcard::from_bytes(bytes).map_err(|_| undecodable())
    }

    fn new(write: &ItemWrite, result: &Result<Written>) -> Self {
        let written = match result {
            Ok(written) => written,
            Err(error) if error.kind == Kind::ConditionalCheckFailed => {
                return Self::ConditionFailed(error.item.clone());
            }
            Err(error) if error.kind == Kind::CollectionFull => {
                return Self::CollectionFull(error.message.to_string());
            }
            Err(error) => return Self::Invalid(error.message.to_string()),
        };
        // Whole attributes are kept, because a projection would shift the indexes of lists.
        let updated = |item: &Attributes| {
            let Write::Update(changes) = &write.write else { return Attributes::new() };
            let found =
                changes.iter().filter_map(|change| item.get_key_value(&change.path().attribute));
            let distinct: BTreeMap<_, _> = found.collect();
            distinct.into_iter().map(|(name, value)| (name.clone(), value.clone())).collect()
        };
        let mut kept = Written::default();
        match write.returns.values {
            ReturnValues::None => {}
            ReturnValues::AllOld => kept.old.clone_from(&written.old),
            ReturnValues::AllNew => kept.new.clone_from(&written.new),
            ReturnValues::UpdatedOld => kept.old = updated(&written.old),
            ReturnValues::UpdatedNew => kept.new = updated(&written.new),
        }
        Self::Written { old: kept.old, new: kept.new }
    }
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_allocvec(value).expect("writing to a vector cannot fail")
}

fn encoded_size(item: &Attributes) -> usize {
    postcard::serialize_with_flavor(item, postcard::ser_flavors::Size::default())
        .expect("counting bytes cannot fail")
}

fn outcome_unknown(why: &str) -> ApiError {
    let message = format!(
        "An earlier attempt of this request was processed, but {why}; read the item to learn the \
         outcome"
    );
    ApiError::new(Kind::Internal, message)
}

fn undecodable() -> ApiError {
    ApiError::new(Kind::Undecodable, "The record does not hold items of an atomic table")
}
