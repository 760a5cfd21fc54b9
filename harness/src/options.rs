//! Node options, as several commands take them: `--node-option NAME=VALUE`.

/// Parses an option of `serve`.
///
/// # Errors
/// The text is not of the form `NAME=VALUE`.
pub(crate) fn parse(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        Some(_) | None => Err("expected NAME=VALUE, such as gossip-every=500ms".to_owned()),
    }
}
