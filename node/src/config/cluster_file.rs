//! Cluster file: members and buckets of a new cluster, as TOML.
//!
//! ```toml
//! cluster = "5e1f0a33c0ffee00"
//! partitions = 1024
//!
//! members = [
//!   { id = "n3fa", name = "n1", address = "127.0.0.1:7400", zone = "z1", weight = 1 },
//! ]
//!
//! [[buckets]]
//! name = "last-write-wins"
//! kind = "register"
//! n = 3
//! conflict = "last-write-wins"
//! ```
//!
//! Every node of a new cluster gets the same file, which defines the initial layout. Later layouts
//! are decided by Paxos, not by the file.
//!
//! A store is bound to the hash of that layout, so the defaults here must never change. In
//! particular, a bucket counts zones only if the file lists it with `spread = "zone"`.

use std::{fmt::Write as _, fs, path::Path};

use cartwheel_protocol::{
    bucket::{Bucket, BucketName, Conflict, Kind, Spread},
    id::{ClusterId, NodeId, Zone},
    key::Partitions,
    layout::{Layout, LayoutError, Member},
};
use cartwheel_rpc::{catalogue::SYSTEM_BUCKET, ids::parse_node_id};
use serde::Deserialize;

use super::ConfigError;
use crate::system::durable;

/// The parsed contents of a cluster file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ClusterFile {
    /// The cluster id. Handshakes that name a different cluster are refused.
    pub cluster: ClusterId,
    /// The number of partitions, fixed for the lifetime of the cluster.
    pub partitions: Partitions,
    /// Members of the first layout.
    pub members: Vec<Member>,
    /// Additional buckets. A bucket with the name of a built-in one overrides it.
    pub buckets: Vec<Bucket>,
}

impl ClusterFile {
    /// A cluster with the default number of partitions and the built-in buckets.
    #[must_use]
    pub fn new(cluster: ClusterId, members: Vec<Member>) -> Self {
        Self { cluster, partitions: Partitions::DEFAULT, members, buckets: Vec::new() }
    }

    /// Reads a cluster file.
    ///
    /// # Errors
    /// Returns [`ConfigError::File`] if the file is unreadable or invalid.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let failed = |reason| ConfigError::File { path: path.to_owned(), reason };
        let text = fs::read_to_string(path).map_err(|error| failed(error.to_string()))?;
        Self::parse(&text).map_err(|error| failed(error.to_string()))
    }

    /// Parses the text of a cluster file.
    ///
    /// # Errors
    /// Fails on malformed TOML, an invalid field or an invalid layout.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        let raw: RawFile = toml::from_str(text)
            .map_err(|error| ConfigError::Invalid(super::read::with_line_number(text, &error)))?;
        let cluster = u64::from_str_radix(&raw.cluster, 16).map_err(|_| {
            ConfigError::not_allowed("cluster", &raw.cluster, "16 hexadecimal digits, as a string")
        })?;
        let partitions = Partitions::new(raw.partitions).ok_or_else(|| {
            let allowed = format!("a power of two from 1 to {}", Partitions::MAX);
            ConfigError::not_allowed("partitions", raw.partitions, allowed)
        })?;
        let file = Self {
            cluster: ClusterId(cluster),
            partitions,
            members: raw.members.into_iter().map(RawMember::check).collect::<Result<_, _>>()?,
            buckets: raw.buckets.into_iter().map(RawBucket::check).collect::<Result<_, _>>()?,
        };
        file.layout().map_err(|error| ConfigError::Invalid(format!("invalid layout: {error}")))?;
        Ok(file)
    }

    /// Serializes the cluster file as TOML.
    #[must_use]
    pub fn to_toml(&self) -> String {
        let mut text = String::new();
        let cluster = self.cluster;
        let partitions = self.partitions.count();
        // Writing to a string cannot fail.
        let _ = writeln!(text, "cluster = \"{cluster}\"\npartitions = {partitions}\n\nmembers = [");
        for member in &self.members {
            let _ = writeln!(text, "  {},", member_line(member));
        }
        text.push_str("]\n");
        for bucket in &self.buckets {
            let _ = writeln!(text, "\n[[buckets]]\n{}", bucket_lines(bucket));
        }
        text
    }

    /// Writes the file durably and atomically.
    ///
    /// # Errors
    /// Returns [`ConfigError::File`] on an I/O error.
    pub fn write(&self, path: &Path) -> Result<(), ConfigError> {
        let failed = |error: std::io::Error| ConfigError::File {
            path: path.to_owned(),
            reason: error.to_string(),
        };
        durable::write(path, &self.to_toml()).map_err(failed)
    }

    /// Computes the cluster's initial layout, which is the same on every node.
    ///
    /// # Errors
    /// Fails if the members and buckets do not form a valid layout.
    pub fn layout(&self) -> Result<Layout, LayoutError> {
        let mut buckets = self.buckets.clone();
        for built_in in Bucket::built_in() {
            if buckets.iter().all(|bucket| bucket.name != built_in.name) {
                buckets.push(built_in);
            }
        }
        // The catalogue uses the same replication factor as table items.
        let default = buckets.iter().find(|bucket| bucket.name.as_str() == "default");
        let n = default.expect("it is built in").n;
        let name = BucketName::new(SYSTEM_BUCKET).expect("the name is valid");
        buckets.push(Bucket::new(name, Kind::Register, n));
        Layout::form(self.members.iter().cloned(), self.partitions, buckets)
    }

    /// Looks up a member by id.
    #[must_use]
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }
}

/// Formats a member as a line of a cluster file.
#[must_use]
pub fn member_line(member: &Member) -> String {
    let Member { id, name, address, zone, weight } = member;
    let text = |text: &str| toml::Value::from(text).to_string();
    let name = text(name);
    let address = text(address);
    let zone = text(&zone.0);
    format!(
        "{{ id = \"{id}\", name = {name}, address = {address}, zone = {zone}, weight = {weight} }}"
    )
}

fn bucket_lines(bucket: &Bucket) -> String {
    let conflict = match bucket.conflict {
        Conflict::Siblings => "siblings",
        Conflict::LastWriteWins => "last-write-wins",
    };
    let Bucket { name, n, kind, spread, strict_r, strict_w, cancelled_bound, r, w, .. } = bucket;
    format!(
        "name = \"{name}\"\nkind = \"{kind}\"\nn = {n}\nr = {r}\nw = {w}\n\
         conflict = \"{conflict}\"\nspread = \"{spread}\"\n\
         strict_r = {strict_r}\nstrict_w = {strict_w}\ncancelled_bound = {cancelled_bound}"
    )
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawFile {
    cluster: String,
    #[serde(default = "default_partitions")]
    partitions: u32,
    members: Vec<RawMember>,
    #[serde(default)]
    buckets: Vec<RawBucket>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawMember {
    id: String,
    name: String,
    address: String,
    #[serde(default = "default_zone")]
    zone: String,
    #[serde(default = "default_weight")]
    weight: u32,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawBucket {
    name: String,
    #[serde(default = "default_n")]
    n: u8,
    kind: String,
    #[serde(default)]
    conflict: Option<String>,
    #[serde(default)]
    spread: Option<String>,
    #[serde(default)]
    strict_r: Option<u8>,
    #[serde(default)]
    strict_w: Option<u8>,
    #[serde(default)]
    cancelled_bound: Option<u32>,
    #[serde(default)]
    r: Option<u8>,
    #[serde(default)]
    w: Option<u8>,
}

fn default_partitions() -> u32 {
    Partitions::DEFAULT.count()
}

fn default_zone() -> String {
    super::DEFAULT_ZONE.to_owned()
}

fn default_weight() -> u32 {
    1
}

fn default_n() -> u8 {
    3
}

impl RawMember {
    fn check(self) -> Result<Member, ConfigError> {
        let Self { id, name, address, zone, weight } = self;
        let id = parse_node_id(&id).ok_or_else(|| {
            ConfigError::not_allowed("id of a member", &id, "n and 1 to 16 hexadecimal digits")
        })?;
        let port = address.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
        if port.is_none() {
            let field = format!("address of {name}");
            return Err(ConfigError::not_allowed(field, address, "host:port"));
        }
        Ok(Member {
            id,
            name: name.into(),
            address: address.into(),
            zone: Zone(zone.into()),
            weight,
        })
    }
}

impl RawBucket {
    fn check(self) -> Result<Bucket, ConfigError> {
        let of = |field: &str| format!("{field} of bucket {}", self.name);
        let name = BucketName::new(&self.name).ok_or_else(|| {
            let allowed = format!("1 to {} of a-z, 0-9, - and _", BucketName::MAX_LEN);
            ConfigError::not_allowed("name of a bucket", &self.name, allowed)
        })?;
        if self.name == SYSTEM_BUCKET {
            let allowed = "another name; this one is reserved for tables and access keys";
            return Err(ConfigError::not_allowed("name of a bucket", &self.name, allowed));
        }
        let kind = match self.kind.as_str() {
            "register" => Kind::Register,
            "cart" => Kind::Cart,
            other => return Err(ConfigError::not_allowed(of("kind"), other, "register or cart")),
        };
        let majorities = Bucket::new(name, kind, self.n.min(Bucket::MAX_N));
        let bucket = Bucket {
            n: self.n,
            conflict: match self.conflict.as_deref() {
                None | Some("siblings") => Conflict::Siblings,
                Some("last-write-wins") => Conflict::LastWriteWins,
                Some(other) => {
                    let allowed = "siblings or last-write-wins";
                    return Err(ConfigError::not_allowed(of("conflict"), other, allowed));
                }
            },
            spread: match self.spread.as_deref() {
                None | Some("node") => Spread::Node,
                Some("zone") => Spread::Zone,
                Some(other) => {
                    return Err(ConfigError::not_allowed(of("spread"), other, "node or zone"));
                }
            },
            strict_r: self.strict_r.unwrap_or(majorities.strict_r),
            strict_w: self.strict_w.unwrap_or(majorities.strict_w),
            cancelled_bound: self.cancelled_bound.unwrap_or(majorities.cancelled_bound),
            r: self.r.unwrap_or(majorities.r),
            w: self.w.unwrap_or(majorities.w),
            ..majorities
        };
        bucket
            .check()
            .map_err(|error| ConfigError::Invalid(format!("bucket {}: {error}", self.name)))?;
        Ok(bucket)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64) -> Member {
        Member {
            id: NodeId(id),
            name: format!("n{id} \"quoted\"").into(),
            address: format!("127.0.0.1:{}", 7400 + id % 100).into(),
            zone: Zone("z1".into()),
            weight: 1,
        }
    }

    fn sample() -> ClusterFile {
        let name = BucketName::new("last-write-wins").expect("a name");
        let mut lww = Bucket::new(name, Kind::Register, 3);
        lww.conflict = Conflict::LastWriteWins;
        let members = vec![member(0xa), member(u64::MAX), member(3)];
        let cluster = ClusterId(0x00ff_0000_0000_0001);
        ClusterFile { buckets: vec![lww], ..ClusterFile::new(cluster, members) }
    }

    fn refused(change: (&str, &str)) -> String {
        let text = sample().to_toml();
        assert!(text.contains(change.0), "{text}");
        ClusterFile::parse(&text.replacen(change.0, change.1, 1))
            .expect_err("the text is refused")
            .to_string()
    }

    #[test]
    fn cluster_file_round_trips() {
        let file = sample();
        assert_eq!(ClusterFile::parse(&file.to_toml()).expect("own text"), file);
    }

    #[test]
    fn the_layout_has_the_built_in_buckets_and_the_files() {
        let layout = sample().layout().expect("a layout");
        let names: Vec<&str> = layout.buckets().iter().map(|bucket| bucket.name.as_str()).collect();
        assert_eq!(names, ["carts", "default", "last-write-wins", "system"]);
    }

    #[test]
    fn configured_bucket_overrides_the_built_in_one() {
        let name = BucketName::new("default").expect("a name");
        let file =
            ClusterFile { buckets: vec![Bucket::new(name.clone(), Kind::Register, 1)], ..sample() };
        assert_eq!(file.layout().expect("a layout").bucket(&name).map(|bucket| bucket.n), Some(1));
    }

    #[test]
    fn invalid_field_error_names_value_and_allowed_values() {
        let cases = [
            (("00ff000000000001", "xyz"), "xyz for cluster: expected 16 hexadecimal digits"),
            (("1024", "1000"), "1000 for partitions: expected a power of two"),
            (("\"na\"", "\"12\""), "12 for id of a member: expected n and 1 to 16 hexadecimal"),
            ((":7403", ""), "127.0.0.1 for address of n3 \"quoted\": expected host:port"),
            (("\"register\"", "\"box\""), "box for kind of bucket last-write-wins: expected"),
            (("name = \"last-write-wins", "name = \"system"), "this one is reserved"),
            (("r = 2", "r = 4"), "r is 4; expected 1 to n"),
            (
                ("\"node\"", "\"rack\""),
                "rack for spread of bucket last-write-wins: expected node or zone",
            ),
            (("zone =", "zoned ="), "zoned"),
            (("\"nffffffffffffffff\"", "\"na\""), "na is already a member"),
        ];
        for (change, expected) in cases {
            let message = refused(change);
            assert!(message.contains(expected), "{change:?} gave: {message}");
        }
    }
}
