//! Tests that corrupt, truncated, incompatible and incomplete backups are refused with an error
//! that names the file.

use cartwheel_protocol::{key::RecordKey, object::Object};
use tempfile::TempDir;

use super::*;
use crate::{
    part::{FORMAT, PartWriter},
    samples::{buckets, cart, dot, key, register},
};

const PARTITIONS: u32 = 4;

fn origin() -> Origin {
    Origin { cluster: "c1".into(), partitions: PARTITIONS, only: None }
}

fn records() -> Vec<(RecordKey, Object)> {
    let values = [(dot(1, 2), "red"), (dot(7, 1), "blue")];
    vec![
        (key(0, "carts", "ann"), cart(dot(1, 1), 5)),
        (key(1, "default", "colour"), register(&[dot(1, 2), dot(7, 1)], &values)),
        (key(3, "default", "gone"), register(&[dot(1, 3)], &[])),
    ]
}

fn write_part(dir: &mut BackupDir, first: u32, last: u32) {
    let mut writer = PartWriter::create(dir.path(), first).expect("a file");
    for (key, object) in records() {
        if (first..=last).contains(&key.partition.0) {
            writer.push(&key, object).expect("room");
        }
    }
    dir.add(writer.finish(last).expect("it is written")).expect("it is listed");
}

/// A complete backup in two parts.
fn backup() -> (TempDir, PathBuf) {
    let temporary = tempfile::tempdir().expect("a directory");
    let path = temporary.path().join("monday");
    let mut dir = BackupDir::begin(&path, origin(), buckets()).expect("it begins");
    write_part(&mut dir, 0, 1);
    write_part(&mut dir, 2, 3);
    dir.complete().expect("it is complete");
    (temporary, path)
}

fn verify(path: &Path) -> Result<(), BackupError> {
    BackupDir::open(path)?.verify(|_| {})
}

fn fault(path: &Path) -> Fault {
    match verify(path) {
        Err(BackupError::Bad { fault, .. }) => fault,
        other => panic!("not a bad file: {other:?}"),
    }
}

#[test]
fn what_was_written_is_read_back() {
    let (_temporary, path) = backup();
    let dir = BackupDir::open(&path).expect("it opens");
    let parts = dir.manifest().parts.iter();
    let read = parts.flat_map(|part| dir.read(part).expect("it opens"));
    let read: Vec<_> = read.collect::<Result<_, _>>().expect("it is sound");
    assert_eq!(read, records());
    assert_eq!(dir.manifest().records(), 3);
    verify(&path).expect("it is sound");
}

#[test]
fn bit_flips_and_truncation_are_detected_and_name_the_file() {
    let (_temporary, path) = backup();
    for name in ["records-00000.cwb", "records-00002.cwb", MANIFEST] {
        let file = path.join(name);
        let sound = fs::read(&file).expect("it is there");
        // The parts need not be read to find what is wrong with backup.json.
        let check = |path: &Path| match name {
            MANIFEST => BackupDir::open(path).map(drop),
            _ => verify(path),
        };
        let step = if name == MANIFEST { 5 } else { 1 };
        for at in (0..sound.len()).step_by(step) {
            let mut flipped = sound.clone();
            flipped[at] ^= 1 << (at % 8);
            fs::write(&file, &flipped).expect("room");
            // A changed space in backup.json changes nothing.
            if name != MANIFEST || !sound[at].is_ascii_whitespace() {
                let why = check(&path).expect_err("a bit was flipped").to_string();
                assert!(why.contains(name), "byte {at}: {why}");
            }
            fs::write(&file, &sound[..at]).expect("room");
            if name != MANIFEST || at + 1 < sound.len() {
                let why = check(&path).expect_err("it is cut short").to_string();
                assert!(why.contains(name), "{at} bytes: {why}");
            }
        }
        fs::write(&file, [&sound[..], b"x"].concat()).expect("room");
        verify(&path).expect_err("there is more than was written");
        fs::write(&file, &sound).expect("room");
        verify(&path).expect("it is whole again");
    }
}

#[test]
fn unknown_formats_and_foreign_files_are_distinguished_from_corruption() {
    let (_temporary, path) = backup();
    let file = path.join("records-00000.cwb");
    let sound = fs::read(&file).expect("it is there");
    let mut newer = sound.clone();
    newer[16..20].copy_from_slice(&(FORMAT + 1).to_le_bytes());
    fs::write(&file, newer).expect("room");
    assert_eq!(fault(&path), Fault::Format(FORMAT + 1));
    fs::write(&file, b"anything else, but long enough").expect("room");
    assert_eq!(fault(&path), Fault::NotABackup);
    fs::copy(path.join("records-00002.cwb"), &file).expect("room");
    assert_eq!(fault(&path), Fault::Other);
    fs::write(&file, &sound[..sound.len() - 1]).expect("room");
    assert_eq!(fault(&path), Fault::Truncated(sound.len() as u64 - 1));
    fs::remove_file(&file).expect("it is there");
    assert!(matches!(verify(&path), Err(BackupError::Io { .. })));
    fs::write(&file, &sound).expect("room");

    let manifest = path.join(MANIFEST);
    let text = fs::read_to_string(&manifest).expect("it is there");
    fs::write(&manifest, text.replace("\"format\": 1", "\"format\": 2")).expect("room");
    assert_eq!(fault(&path), Fault::Format(2));
    fs::write(&manifest, text.replace("\"records\": 2", "\"records\": 1")).expect("room");
    assert_eq!(fault(&path), Fault::Edited);
}

#[test]
fn interrupted_backup_resumes_and_is_refused_until_complete() {
    let temporary = tempfile::tempdir().expect("a directory");
    let path = temporary.path();
    let mut dir = BackupDir::begin(path, origin(), buckets()).expect("it begins");
    write_part(&mut dir, 0, 1);
    PartWriter::create(path, 2).expect("a file that is never finished");
    let busy = BackupDir::begin(path, origin(), buckets()).expect_err("one writes");
    assert!(busy.to_string().contains("another process"), "{busy}");
    drop(dir);
    let why = verify(path).expect_err("it is half done").to_string();
    assert!(why.contains("2 of 4 partitions"), "{why}");

    let other = Origin { cluster: "c2".into(), ..origin() };
    let why = BackupDir::begin(path, other, buckets()).expect_err("of another cluster").to_string();
    assert!(why.contains("another cluster"), "{why}");
    let mut dir = BackupDir::begin(path, origin(), buckets()).expect("it goes on");
    assert_eq!(dir.manifest().next_partition(), 2);
    write_part(&mut dir, 2, 3);
    dir.complete().expect("it is complete");
    drop(dir);
    verify(path).expect("it is whole");
    let why = BackupDir::begin(path, origin(), buckets()).expect_err("it is complete").to_string();
    assert!(why.contains("a complete backup"), "{why}");
}

#[test]
fn directory_with_other_files_is_refused() {
    let temporary = tempfile::tempdir().expect("a directory");
    fs::write(temporary.path().join("letters"), b"dear").expect("room");
    let why = BackupDir::begin(temporary.path(), origin(), buckets()).expect_err("not empty");
    assert!(why.to_string().contains("contains letters"), "{why}");
    let why = BackupDir::open(temporary.path()).expect_err("no backup");
    assert!(why.to_string().contains("no backup.json"), "{why}");
}
