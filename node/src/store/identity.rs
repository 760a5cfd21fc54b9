//! Identity file of a store, `node.toml`: the node's id and name, and the cluster that it serves,
//! with a checksum.

use std::{fs, io, path::Path};

use cartwheel_protocol::{id::ClusterId, wire_version::BASE_VERSION};
use cartwheel_rpc::ids::parse_node_id;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{Binding, StoreError, StoreId};
use crate::{engine::EngineKind, system::durable};

/// Format of the data directory. A store of any other format is refused.
pub(crate) const FORMAT: u32 = BASE_VERSION as u32;
pub(crate) const IDENTITY: &str = "node.toml";

/// Content of the identity file, without its checksum.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Identity {
    format: u32,
    id: String,
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    engine: Option<EngineKind>,
}

/// The one field that the identity file has in every format.
#[derive(Deserialize)]
struct FormatHeader {
    format: u32,
}

/// Returns the file's last line, which has the checksum of the text before it.
fn checksum_line(fields: &str) -> String {
    format!("checksum = \"{:016x}\"\n", xxh3_64(fields.as_bytes()))
}

/// Returns the text before the checksum, or why the file is corrupt.
fn verified(text: &str) -> Result<&str, String> {
    if text.is_empty() {
        return Err("the file is empty".to_owned());
    }
    let corrupt = |why| format!("{why}: the file is corrupt or was edited");
    let at = text.rfind("checksum = ").ok_or_else(|| corrupt("no checksum"))?;
    let (fields, line) = text.split_at(at);
    if line == checksum_line(fields) { Ok(fields) } else { Err(corrupt("checksum mismatch")) }
}

/// Reads the identity of the store in `data`, and its cluster binding if it has one.
pub(crate) fn read_identity(data: &Path) -> Result<(StoreId, Option<Binding>), StoreError> {
    let path = data.join(IDENTITY);
    let text = match fs::read(&path) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(StoreError::NotFormatted { path: data.to_owned() });
        }
        Err(source) => return Err(StoreError::Io { path, source }),
    };

    let bad = |reason: String| StoreError::Identity { path: path.clone(), reason };
    let fields = verified(&text).map_err(&bad)?;

    // An intact file that cannot be parsed was written by another version, so it is not corrupt.
    let other = |found| StoreError::OtherFormat { path: data.to_owned(), found };
    let unparsable = |error: toml::de::Error| {
        other(format!("{IDENTITY} has other fields ({})", error.message().replace('\n', " ")))
    };
    // The format is read by itself first, because another format may have other fields.
    let FormatHeader { format } = toml::from_str(fields).map_err(unparsable)?;
    if format != FORMAT {
        return Err(other(format!("it has format {format}")));
    }
    let identity: Identity = toml::from_str(fields).map_err(unparsable)?;

    let id = parse_node_id(&identity.id).ok_or_else(|| {
        bad(format!("invalid id {}: expected n and 1 to 16 hexadecimal digits", identity.id))
    })?;
    let binding = match (&identity.cluster, identity.engine) {
        (None, None) => None,
        (Some(cluster), Some(engine)) => {
            let cluster = u64::from_str_radix(cluster, 16).map_err(|_| {
                bad(format!("invalid cluster {cluster}: expected 16 hexadecimal digits"))
            })?;
            Some(Binding { cluster: ClusterId(cluster), engine })
        }
        (_, _) => {
            return Err(bad("cluster and engine must both be present or both absent".to_owned()));
        }
    };
    Ok((StoreId { id, name: identity.name }, binding))
}

/// Atomically and durably replaces the identity file.
pub(crate) fn write_identity(
    data: &Path,
    store: &StoreId,
    binding: Option<Binding>,
) -> Result<(), StoreError> {
    let path = data.join(IDENTITY);
    let identity = Identity {
        format: FORMAT,
        id: store.id.to_string(),
        name: store.name.clone(),
        cluster: binding.map(|binding| binding.cluster.to_string()),
        engine: binding.map(|binding| binding.engine),
    };
    let fields = toml::to_string(&identity)
        .map_err(|error| StoreError::Identity { path: path.clone(), reason: error.to_string() })?;
    let text = format!("{fields}{}", checksum_line(&fields));
    durable::write(&path, &text).map_err(|source| StoreError::Io { path, source })
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::id::NodeId;

    use super::*;

    fn written(dir: &Path) -> (StoreId, Binding) {
        let store = StoreId { id: NodeId(0x1f2e), name: "n1".to_owned() };
        let binding = Binding { cluster: ClusterId(7), engine: EngineKind::Sled };
        write_identity(dir, &store, Some(binding)).expect("it is written");
        (store, binding)
    }

    fn refused(dir: &Path) -> String {
        read_identity(dir).expect_err("it is refused").to_string()
    }

    #[test]
    fn corrupt_identity_error_names_the_file() {
        let dir = tempfile::tempdir().expect("a directory");
        for text in
            ["format = 9\nid = \"n1\"\nname = \"n1\"", "format = 1\nid = \"x\"\nname = \"\"", "?"]
        {
            fs::write(dir.path().join(IDENTITY), text).expect("a file");
            assert!(refused(dir.path()).contains(IDENTITY));
        }
    }

    #[test]
    fn store_of_another_format_is_refused_also_by_salvage() {
        let dir = tempfile::tempdir().expect("a directory");
        for (fields, found) in [
            ("format = 9\nid = \"n1\"\nname = \"n1\"\n", "it has format 9"),
            ("format = 1\nshape = 1\n", "it has format 1"),
            ("format = 3\nshape = 1\n", "unknown field `shape`"),
        ] {
            let text = format!("{fields}{}", checksum_line(fields));
            fs::write(dir.path().join(IDENTITY), text).expect("a file");
            assert!(refused(dir.path()).contains(found), "{}", refused(dir.path()));
            let salvaged = crate::Salvage::open(dir.path(), &dir.path().join("copy"));
            assert!(matches!(salvaged, Err(StoreError::OtherFormat { .. })));
        }
    }

    #[test]
    fn an_edited_identity_is_refused() {
        let dir = tempfile::tempdir().expect("a directory");
        let (store, binding) = written(dir.path());
        assert_eq!(read_identity(dir.path()).expect("it is valid"), (store, Some(binding)));
        let path = dir.path().join(IDENTITY);
        let text = fs::read_to_string(&path).expect("text");
        fs::write(&path, text.replace("n1f2e", "n1f2f")).expect("a file");
        let message = refused(dir.path());
        assert!(message.contains("checksum mismatch"), "{message}");
        let bare: Vec<&str> = text.lines().filter(|line| !line.starts_with("checksum")).collect();
        fs::write(&path, bare.join("\n")).expect("a file");
        assert!(refused(dir.path()).contains("no checksum"));
    }

    #[test]
    fn every_flipped_bit_is_reported_as_corruption() {
        let dir = tempfile::tempdir().expect("a directory");
        written(dir.path());
        let path = dir.path().join(IDENTITY);
        let bytes = fs::read(&path).expect("bytes");
        for bit in 0..8 * bytes.len() {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            fs::write(&path, flipped).expect("a file");
            let read = read_identity(dir.path());
            assert!(matches!(read, Err(StoreError::Identity { .. })), "bit {bit}: {read:?}");
        }
    }
}
