//! Buckets: namespaces that set the replication factor, quorums and data type of their keys.

use alloc::{format, string::String, vec::Vec};
use core::{fmt, num::NonZeroU32, time::Duration};

use serde::{Deserialize, Deserializer, Serialize, de::Error};
use smol_str::SmolStr;

/// The reserved bucket, in which restores decide their outcome. Every cluster has it from its
/// bootstrap. It cannot be created or deleted, and only its spread can change. It is closed to
/// access tokens and client certificates (rule S2).
pub const SYSTEM_BUCKET: &str = "system";

/// A bucket's name: 1 to 64 bytes of `a-z`, `0-9`, `-` and `_`.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct BucketName(SmolStr);

/// The data type of a bucket's keys.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// Opaque bytes: the paper's `get` and `put`.
    Register,
    /// A shopping cart: additions and cancellations by id.
    Cart,
}

/// The conflict resolution for concurrent puts to a register.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Conflict {
    /// All are kept and returned; the client resolves them (paper §4.4).
    Siblings,
    /// The put with the latest timestamp wins. This loses writes, so tests use it as a negative
    /// control.
    LastWriteWins,
}

/// The failure domain that a write quorum counts. Owners span zones with either value.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Spread {
    /// Distinct nodes.
    Node,
    /// Distinct zones (rule Q3).
    Zone,
}

/// Identifies the restore that is filling a bucket. It is derived from the backup, so an
/// interrupted restore can be resumed only from the same backup.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct RestoreId(pub NonZeroU32);

/// A bucket's settings. Only `spread`, `r`, `w`, `expire_after_s` and `restore` can change after
/// creation.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Bucket {
    /// The bucket's name.
    pub name: BucketName,
    /// The replication factor: the number of owners per key.
    pub n: u8,
    /// The data type of the keys.
    pub kind: Kind,
    /// The conflict resolution for concurrent puts.
    pub conflict: Conflict,
    /// Whether a write quorum counts nodes or zones.
    pub spread: Spread,
    /// The minimum `r` of a strict request (Rs); `strict_r + strict_w > n`.
    pub strict_r: u8,
    /// The minimum `w` of a strict request (Ws).
    pub strict_w: u8,
    /// How many add_ids one change may cancel. A cart also refuses an unknown id that is older than
    /// this many of its cancelled ones (C1).
    pub cancelled_bound: u32,
    /// The default read quorum.
    pub r: u8,
    /// The default write quorum.
    pub w: u8,
    /// Whether the keys are atomic registers, which nothing else may write (A3).
    pub is_atomic: bool,
    /// The *period*, in seconds: a key is removed once its newest live entry is this old (E1).
    pub expire_after_s: Option<NonZeroU32>,
    /// The restore in progress. While it is set, the bucket is *closed*: it refuses clients' reads
    /// and writes, and reap rounds skip it (I5).
    pub restore: Option<RestoreId>,
}

/// The reason why a bucket's settings are invalid.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum BucketError {
    /// The name is empty, longer than 64 bytes or has a character that is not allowed.
    Name,
    /// `n` is zero or above [`Bucket::MAX_N`].
    N(u8),
    /// `r`, `w`, `strict_r` or `strict_w` (named) is zero or above `n`.
    Quorum(&'static str, u8),
    /// `strict_r + strict_w` is not above `n`: a strict read could miss a strict write.
    StrictOverlap,
    /// `cancelled_bound` is below twice the limit of live entries (rule C1).
    CancelledBound(u32),
    /// An atomic bucket is of carts, or resolves conflicts by last-write-wins.
    AtomicKind,
    /// An atomic bucket, or `system`, has an expiry.
    AtomicExpiry,
    /// The period is below [`Bucket::MIN_EXPIRE_AFTER_S`].
    ShortExpiry,
    /// A new bucket of carts resolves conflicts by last-write-wins.
    CartConflict,
    /// A new bucket's `cancelled_bound` is not [`Bucket::CANCELLED_BOUND`].
    OtherCancelledBound(u32),
    /// A new bucket is closed for a restore, or deleted.
    Closed,
}

impl BucketName {
    /// The maximum length of a name, in bytes.
    pub const MAX_LEN: usize = 64;

    /// Parses a bucket name. Returns `None` if it is invalid.
    pub fn new(name: &str) -> Option<Self> {
        let allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"-_".contains(&b);
        let valid = !name.is_empty() && name.len() <= Self::MAX_LEN && name.bytes().all(allowed);
        valid.then(|| Self(name.into()))
    }

    /// Parses a bucket name that a user has given.
    ///
    /// # Errors
    /// Returns a message that names the allowed characters.
    pub fn parse(name: &str) -> Result<Self, String> {
        Self::new(name).ok_or_else(|| format!("invalid bucket {name:?}: {}", BucketError::Name))
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns a bound above this name that skips no valid name: `-` is the least character.
    pub(crate) fn successor(&self) -> Self {
        Self([self.as_str(), "-"].concat().into())
    }

    /// Returns a lower bound that sorts before every valid name.
    pub(crate) fn least() -> Self {
        Self(SmolStr::default())
    }
}

impl Spread {
    /// Returns the default for a write quorum `w` in a cluster with this many zones: `Zone` if
    /// there are at least three, and the quorum can still be met after one is lost.
    pub fn default_for(w: u8, zones: usize) -> Self {
        if zones >= 3 && zones > usize::from(w) { Self::Zone } else { Self::Node }
    }
}

impl Bucket {
    /// Returns whether the bucket was deleted. A deleted bucket stays in the layout, so that every
    /// node purges it and a new bucket with the same name cannot expose leftover records.
    pub fn is_deleted(&self) -> bool {
        self.restore == Some(RestoreId::NEVER)
    }

    /// Returns whether the bucket refuses clients' requests, because it is being restored or was
    /// deleted.
    pub fn is_closed(&self) -> bool {
        self.restore.is_some()
    }

    /// Returns whether the bucket has carts with last-write-wins, which keep only one addition.
    pub fn loses_additions(&self) -> bool {
        (self.kind, self.conflict) == (Kind::Cart, Conflict::LastWriteWins)
    }

    /// Returns the period after which the bucket's keys expire, if they do.
    pub fn expire_after(&self) -> Option<Duration> {
        self.expire_after_s.map(|after_s| Duration::from_secs(after_s.get().into()))
    }

    /// The shortest period, in seconds. Half of it must cover the error of the cluster's time and a
    /// client's retries.
    pub const MIN_EXPIRE_AFTER_S: u32 = 60;
    /// The maximum replication factor.
    pub const MAX_N: u8 = 16;
    /// The maximum number of live entries to which a client may grow a cart.
    pub const MAX_CART_ENTRIES: usize = 1_000;
    /// The default of `cancelled_bound`.
    pub const CANCELLED_BOUND: u32 = 2_048;

    /// Creates a bucket with replication factor `n` and majority quorums.
    pub fn new(name: BucketName, kind: Kind, n: u8) -> Self {
        let majority = n / 2 + 1;
        Self {
            name,
            n,
            kind,
            conflict: Conflict::Siblings,
            spread: Spread::Node,
            strict_r: majority,
            strict_w: majority,
            cancelled_bound: Self::CANCELLED_BOUND,
            r: majority,
            w: majority,
            is_atomic: false,
            expire_after_s: None,
            restore: None,
        }
    }

    /// The buckets that every cluster has: `default` (register) and `carts` (cart), n=3 r=2 w=2.
    pub fn built_in() -> Vec<Self> {
        let named = |name: &str, kind| Self::new(BucketName(name.into()), kind, 3);
        Vec::from([named("carts", Kind::Cart), named("default", Kind::Register)])
    }

    /// Returns the bucket with the default spread for a cluster with this many zones.
    #[must_use]
    pub fn with_default_spread(self, zones: usize) -> Self {
        Self { spread: Spread::default_for(self.w.max(self.strict_w), zones), ..self }
    }

    /// Validates the bucket's settings, as decoding and layout steps do. Nodes of all releases must
    /// agree on the result, so a new restriction belongs in [`Self::check_new`].
    ///
    /// # Errors
    ///
    /// Fails if the name is invalid, if `n`, a quorum, `cancelled_bound` or the period is out of
    /// range, if the strict quorums do not overlap, or if the settings do not suit atomic
    /// registers.
    pub fn check(&self) -> Result<(), BucketError> {
        if BucketName::new(self.name.as_str()).is_none() {
            return Err(BucketError::Name);
        }
        if self.n == 0 || self.n > Self::MAX_N {
            return Err(BucketError::N(self.n));
        }

        let quorums = [
            ("r", self.r),
            ("w", self.w),
            ("strict_r", self.strict_r),
            ("strict_w", self.strict_w),
        ];
        for (field, value) in quorums {
            if value == 0 || value > self.n {
                return Err(BucketError::Quorum(field, value));
            }
        }

        // A strict read must share an owner with every strict write.
        if self.strict_r + self.strict_w <= self.n {
            return Err(BucketError::StrictOverlap);
        }

        if self.kind == Kind::Cart && (self.cancelled_bound as usize) < 2 * Self::MAX_CART_ENTRIES {
            return Err(BucketError::CancelledBound(self.cancelled_bound));
        }
        if self.is_atomic && (self.kind, self.conflict) != (Kind::Register, Conflict::Siblings) {
            return Err(BucketError::AtomicKind);
        }
        if self.expire_after_s.is_some() && (self.is_atomic || self.name.as_str() == SYSTEM_BUCKET)
        {
            return Err(BucketError::AtomicExpiry);
        }
        if self.expire_after_s.is_some_and(|after_s| after_s.get() < Self::MIN_EXPIRE_AFTER_S) {
            return Err(BucketError::ShortExpiry);
        }
        Ok(())
    }

    /// Validates a bucket that a client asks to create.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::check`], if the bucket is closed, and for settings with which the
    /// guarantees for carts do not hold.
    pub fn check_new(&self) -> Result<(), BucketError> {
        if self.is_closed() {
            return Err(BucketError::Closed);
        }
        if self.loses_additions() {
            return Err(BucketError::CartConflict);
        }
        if self.cancelled_bound != Self::CANCELLED_BOUND {
            return Err(BucketError::OtherCancelledBound(self.cancelled_bound));
        }
        self.check()
    }
}

impl RestoreId {
    /// The sentinel for a deleted bucket. No restore has this id, so the bucket stays closed
    /// permanently.
    pub const NEVER: Self = Self(NonZeroU32::MAX);

    /// Creates an id. Returns `None` for zero.
    pub fn new(number: u32) -> Option<Self> {
        NonZeroU32::new(number).map(Self)
    }
}

impl<'de> Deserialize<'de> for BucketName {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::new(Deserialize::deserialize(from)?)
            .ok_or_else(|| Error::custom("a bucket's name has characters that are not allowed"))
    }
}

/// Shows every setting, so that the text of a staged change identifies the definition.
impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            name,
            n,
            kind,
            conflict,
            spread,
            strict_r,
            strict_w,
            cancelled_bound,
            r,
            w,
            is_atomic,
            expire_after_s,
            restore,
        } = self;
        write!(f, "{name} {kind} n={n} r={r} w={w} strict-r={strict_r} strict-w={strict_w}")?;
        write!(f, " conflict={conflict} spread={spread}")?;
        if *is_atomic {
            f.write_str(" atomic")?;
        }
        if *cancelled_bound != Self::CANCELLED_BOUND {
            write!(f, " cancelled-bound={cancelled_bound}")?;
        }
        if let Some(after_s) = expire_after_s {
            write!(f, " expire-after={after_s}s")?;
        }
        if let Some(restore) = restore {
            write!(f, " closed for {restore}")?;
        }
        Ok(())
    }
}

impl fmt::Display for RestoreId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "restore {:x}", self.0)
    }
}

impl fmt::Display for BucketName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Register => "register",
            Self::Cart => "cart",
        })
    }
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Siblings => "siblings",
            Self::LastWriteWins => "last-write-wins",
        })
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Node => "node",
            Self::Zone => "zone",
        })
    }
}

impl fmt::Display for BucketError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name => write!(
                f,
                "a bucket's name has 1 to {} characters of a-z, 0-9, - and _",
                BucketName::MAX_LEN
            ),
            Self::N(n) => write!(f, "n is {n}; expected 1 to {}", Bucket::MAX_N),
            Self::Quorum(field, value) => write!(f, "{field} is {value}; expected 1 to n"),
            Self::StrictOverlap => f.write_str("strict_r + strict_w must be above n"),
            Self::CancelledBound(bound) => write!(
                f,
                "cancelled_bound is {bound}; expected at least {}",
                2 * Bucket::MAX_CART_ENTRIES
            ),
            Self::AtomicKind => f.write_str("an atomic bucket must have registers with siblings"),
            Self::ShortExpiry => {
                write!(f, "keys must expire after at least {} s", Bucket::MIN_EXPIRE_AFTER_S)
            }
            Self::AtomicExpiry => f.write_str(
                "atomic registers cannot expire, because their records must outlive a deletion",
            ),
            Self::CartConflict => f.write_str(
                "carts need the conflict rule siblings; with last-write-wins, each would keep only \
                 one addition",
            ),
            Self::OtherCancelledBound(bound) => {
                write!(f, "cancelled_bound is {bound}; expected {}", Bucket::CANCELLED_BOUND)
            }
            Self::Closed => f.write_str("a new bucket must be open"),
        }
    }
}

impl core::error::Error for BucketError {}
