//! Node options, as several commands take them: `--node-option NAME=VALUE`.

/// Parses an option of `serve`.
///
/// # Errors
/// The text is not of the form `NAME=VALUE`.
pub(crate) fn parse(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        Some(_) | None => Err("allowed is NAME=VALUE".to_owned()),
    }
}

/// Parses the name of a run, which becomes that of a folder.
pub(crate) fn parse_name(text: &str) -> Result<String, String> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let valid = (1..=64).contains(&text.len())
        && text.bytes().all(allowed)
        && !text.starts_with('.')
        && text != "latest";
    if valid {
        Ok(text.to_owned())
    } else {
        Err("allowed are 1 to 64 of a-z, A-Z, 0-9, -, _ and ., but not latest".to_owned())
    }
}
