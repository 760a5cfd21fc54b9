//! Suggestions for mistyped names.

/// Returns the end of an error message about the unknown name `typed`: "did you mean …?" with the
/// most similar of `names`, or `otherwise` if none is similar.
pub(crate) fn suggest<'a>(
    typed: &str,
    names: impl IntoIterator<Item = &'a str>,
    otherwise: &str,
) -> String {
    let names: Vec<&str> = names.into_iter().collect();
    match cartwheel_args::suggest(typed, &names) {
        Some(name) => format!("did you mean `{name}`?"),
        None => otherwise.to_owned(),
    }
}

/// Like [`suggest`], but lists all `names` if none is similar.
pub(crate) fn suggest_or_list(typed: &str, names: &[&str]) -> String {
    suggest(typed, names.iter().copied(), &format!("expected one of: {}", names.join("; ")))
}
