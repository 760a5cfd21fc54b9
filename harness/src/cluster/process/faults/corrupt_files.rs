//! File corruption: flips bits in, or truncates, the files of a stopped node.

use std::{
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
};

use cartwheel_campaign::fault::Corruption;

/// The parts of the whole in which positions count.
const MILLION: u64 = 1_000_000;
/// The number of bytes that are read at once.
const CHUNK: usize = 64 << 10;

/// Corrupts the files in a directory. Returns what was done, in words: nothing if no byte was
/// written.
///
/// # Errors
/// A file cannot be read or written.
pub(super) fn apply(corruption: &Corruption, dir: &Path) -> io::Result<Vec<String>> {
    let mut files = Vec::new();
    collect(dir, &mut files)?;
    files.sort_unstable();
    match corruption {
        Corruption::Flip { at_ppm, bit } => {
            let offsets = at_ppm.iter().filter_map(|at| locate(&files, *at));
            let flipped = offsets.map(|(path, offset)| flip(path, offset, *bit));
            flipped.filter_map(Result::transpose).collect()
        }
        Corruption::Truncate { at_ppm } => {
            let Some((path, length)) = locate(&files, *at_ppm) else { return Ok(Vec::new()) };
            File::options().write(true).open(path)?.set_len(length)?;
            Ok(vec![format!("{} cut off at {length}", path.display())])
        }
    }
}

/// Collects the files of a directory and its subdirectories, each with its number of written bytes.
/// Stores that were set aside are skipped, because no node reads them.
fn collect(dir: &Path, files: &mut Vec<(PathBuf, u64)>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with("set-aside-") {
            continue;
        }
        if entry.file_type()?.is_dir() {
            collect(&entry.path(), files)?;
        } else {
            let written = written(&entry.path())?;
            files.push((entry.path(), written));
        }
    }
    Ok(())
}

/// The length of a file up to its last byte that is not zero.
fn written(path: &Path) -> io::Result<u64> {
    let mut file = File::open(path)?;
    let mut chunk = vec![0; CHUNK];
    let mut end = file.metadata()?.len();
    while end > 0 {
        let start = end.saturating_sub(CHUNK as u64);
        let read = &mut chunk[..(end - start) as usize];
        file.seek(SeekFrom::Start(start))?;
        file.read_exact(read)?;
        if let Some(last) = read.iter().rposition(|byte| *byte != 0) {
            return Ok(start + last as u64 + 1);
        }
        end = start;
    }
    Ok(0)
}

/// The file and the offset in it at a position.
fn locate(files: &[(PathBuf, u64)], at_ppm: u32) -> Option<(&Path, u64)> {
    let total: u64 = files.iter().map(|(_, length)| length).sum();
    let at = u128::from(total) * u128::from(at_ppm) / u128::from(MILLION);
    let mut left = (at as u64).min(total.checked_sub(1)?);
    for (path, length) in files {
        if left < *length {
            return Some((path, left));
        }
        left -= length;
    }
    None
}

/// Flips a bit of the first byte from `offset` on that is not zero.
fn flip(path: &Path, offset: u64, bit: u8) -> io::Result<Option<String>> {
    let mut file = File::options().read(true).write(true).open(path)?;
    let Some((at, byte)) = written_from(&mut file, offset)? else { return Ok(None) };
    file.seek(SeekFrom::Start(at))?;
    file.write_all(&[byte ^ (1 << (bit % 8))])?;
    Ok(Some(format!("{} flipped bit {} of byte {at}", path.display(), bit % 8)))
}

/// The first byte from `offset` on that is not zero.
fn written_from(file: &mut File, offset: u64) -> io::Result<Option<(u64, u8)>> {
    file.seek(SeekFrom::Start(offset))?;
    let mut chunk = vec![0; CHUNK];
    let mut at = offset;
    loop {
        let read = file.read(&mut chunk)?;
        if read == 0 {
            return Ok(None);
        }
        if let Some(within) = chunk[..read].iter().position(|byte| *byte != 0) {
            return Ok(Some((at + within as u64, chunk[within])));
        }
        at += read as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ten bytes of `a`, none of `b/empty`, and in `b/z` ninety zeros around one byte.
    fn dir() -> tempfile::TempDir {
        let dir = tempfile::tempdir().expect("a folder");
        let write = |name: &str, bytes: &[u8]| {
            fs::write(dir.path().join(name), bytes).expect("a file");
        };
        fs::create_dir(dir.path().join("b")).expect("a folder");
        write("a", &[1; 10]);
        write("b/empty", &[]);
        let mut mostly_zero = vec![0; 90];
        mostly_zero[50] = 0b101;
        write("b/z", &mostly_zero);
        dir
    }

    fn read(dir: &tempfile::TempDir, name: &str) -> Vec<u8> {
        fs::read(dir.path().join(name)).expect("a file")
    }

    #[test]
    fn a_bit_is_flipped_where_something_was_written() {
        let dir = dir();
        // In the middle of `a`; in `b/z` before its one byte, and at that.
        for (at_ppm, bit, said) in [
            (90_000, 7, "a flipped bit 7 of byte 5"),
            (300_000, 0, "b/z flipped bit 0 of byte 50"),
            (1_000_000, 9, "b/z flipped bit 1 of byte 50"),
        ] {
            let corruption = Corruption::Flip { at_ppm: vec![at_ppm], bit };
            let done = apply(&corruption, dir.path()).expect("it can be written");
            assert!(done.len() == 1 && done[0].ends_with(said), "{done:?}");
        }
        assert_eq!(read(&dir, "a"), [1, 1, 1, 1, 1, 0b1000_0001, 1, 1, 1, 1]);
        assert_eq!(read(&dir, "b/z")[50], 0b110);
        assert_eq!(read(&dir, "b/z").iter().filter(|byte| **byte != 0).count(), 1);
    }

    #[test]
    fn a_file_is_cut_off_and_the_others_stay() {
        let dir = dir();
        apply(&Corruption::Truncate { at_ppm: 300_000 }, dir.path()).expect("it can be written");
        assert_eq!((read(&dir, "a").len(), read(&dir, "b/z").len()), (10, 8));
    }

    #[test]
    fn empty_and_zeroed_files_are_left_alone() {
        let empty = tempfile::tempdir().expect("a folder");
        for corruption in
            [Corruption::Truncate { at_ppm: 7 }, Corruption::Flip { at_ppm: vec![7], bit: 1 }]
        {
            assert_eq!(apply(&corruption, empty.path()).expect("nothing to read"), [""; 0]);
        }
        fs::write(empty.path().join("z"), [0; 10]).expect("a file");
        let flip = Corruption::Flip { at_ppm: vec![0, 500_000], bit: 1 };
        assert_eq!(apply(&flip, empty.path()).expect("zeros are read"), [""; 0]);
    }
}
