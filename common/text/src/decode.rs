//! Turns the bytes of a file into text.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use encoding_rs_rw::{DecodingReader, MalformedError};

/// A reader that yields its input as UTF-8 without a byte-order mark.
#[derive(Debug)]
pub struct Decoder<R: BufRead> {
    reader: DecodingReader<R>,
    /// How many more bytes must not be NUL. Unmarked UTF-16 has one in its first two bytes.
    unchecked: usize,
}

impl<R: BufRead> Decoder<R> {
    /// Wraps `reader`, which is at the start of its text.
    pub fn new(reader: R) -> Self {
        Self { reader: DecodingReader::new(reader, encoding_rs::UTF_8.new_decoder()), unchecked: 2 }
    }
}

impl<R: BufRead> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.reader.read(buffer) {
            Err(error) if MalformedError::wrapped_in(&error).is_some() => Err(not_text()),
            Ok(length) if buffer[..length.min(self.unchecked)].contains(&0) => Err(not_text()),
            result => result.inspect(|length| self.unchecked -= self.unchecked.min(*length)),
        }
    }
}

fn not_text() -> io::Error {
    let message = "not text: expected UTF-8, or UTF-16 with a byte-order mark";
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Returns the text that `bytes` encode.
///
/// # Errors
/// They are not text.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    io::read_to_string(Decoder::new(bytes))
}

/// Returns the text of a file.
///
/// # Errors
/// The file cannot be read, or is not text.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    io::read_to_string(Decoder::new(BufReader::new(File::open(path)?)))
}

/// Returns the text of a TOML file with LF line ends. The parser would keep a carriage return in a
/// multi-line string, and a shell would take it for a part of the command.
///
/// # Errors
/// The file cannot be read, or is not text.
pub fn read_toml(path: impl AsRef<Path>) -> io::Result<String> {
    Ok(with_lf_line_ends(&read(path)?))
}

/// A file that was converted to CRLF twice has two carriage returns in each line.
fn with_lf_line_ends(text: &str) -> String {
    let lines: Vec<_> = text.split('\n').map(|line| line.trim_end_matches('\r')).collect();
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "café = \"🛒\0\"\r\n";

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn every_marked_encoding_gives_the_same_text() {
        let marked = format!("\u{feff}{TEXT}");
        let files = [
            TEXT.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
        ];
        for bytes in files {
            assert_eq!(decode(&bytes).expect("text"), TEXT);
        }
    }

    #[test]
    fn no_line_ends_with_a_carriage_return_and_an_escaped_one_stays() {
        assert_eq!(with_lf_line_ends("a\r\nb\r\r\nc\\r\n"), "a\nb\nc\\r\n");
    }

    #[test]
    fn malformed_text_is_an_error() {
        let latin1 = b"caf\xe9\n".to_vec();
        let lone_surrogate = b"\xff\xfe\x00\xd8a\x00".to_vec();
        let half_a_unit = b"\xff\xfea\x00b".to_vec();
        let [little, big] = [u16::to_le_bytes, u16::to_be_bytes].map(|order| utf16("cart", order));
        for bytes in [latin1, lone_surrogate, half_a_unit, little, big] {
            let error = decode(&bytes).expect_err("not text");
            assert!(error.to_string().starts_with("not text"), "{bytes:?}: {error}");
        }
    }
}
