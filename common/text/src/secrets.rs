//! Masking of secrets in text that other programs wrote.

/// What stands for a secret.
const MASK: &str = "***";

/// Masks each occurrence of a secret, unless it is part of a longer word.
pub fn mask_secrets(text: &str, secrets: &[String]) -> String {
    let mut masked = vec![false; text.len()];
    for secret in secrets.iter().filter(|secret| !secret.is_empty()) {
        for (start, _) in text.match_indices(secret) {
            let end = start + secret.len();
            let is_inside_word = text[..start].ends_with(char::is_alphanumeric)
                || text[end..].starts_with(char::is_alphanumeric);
            if !is_inside_word {
                masked[start..end].fill(true);
            }
        }
    }

    let mut shown = String::new();
    for (at, character) in text.char_indices() {
        if !masked[at] {
            shown.push(character);
        } else if !shown.ends_with(MASK) {
            shown += MASK;
        }
    }
    shown
}

/// Masks `user:password` in each `scheme://user:password@host`. Every kind of report passes its
/// text through this, because errors, logs and faults of another store may quote such a URL.
pub fn mask_credentials(text: &str) -> String {
    let mut masked = String::with_capacity(text.len());
    for word in text.split_inclusive([' ', '"', '\t', '\n']) {
        // A password may contain `@` and `/`.
        if let Some((scheme, rest)) = word.split_once("://")
            && let Some((credentials, host)) = rest.rsplit_once('@')
            && credentials.contains(':')
        {
            masked += &format!("{scheme}://{MASK}@{host}");
        } else {
            masked += word;
        }
    }
    masked
}
