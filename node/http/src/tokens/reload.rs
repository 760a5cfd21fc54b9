//! Reloading of a node's token file, and the report on it.
//!
//! A missing or empty file has no tokens, so every request is refused. A file that is unreadable or
//! broken changes nothing, so that a bad edit locks no application out. Both are reported.

use std::{ops::ControlFlow, path::PathBuf, sync::Arc};

use cartwheel_client::{reload, service::TokenReport};
use tokio::sync::watch;

use super::{TokenError, Tokens, expiry::ExpiredUses, read};

/// Publishes the tokens in use, and the report on them.
struct Publisher {
    path: Option<PathBuf>,
    tokens: watch::Sender<Arc<Tokens>>,
    expired_uses: Arc<ExpiredUses>,
    report: watch::Sender<TokenReport>,
}

/// Reads the file, and keeps reloading it until the receiver of the tokens is dropped. `now_s`
/// returns the time by which tokens expire, in seconds since the Unix epoch.
pub(crate) fn start(
    path: Option<PathBuf>,
    expired_uses: Arc<ExpiredUses>,
    now_s: impl Fn() -> u64 + Send + 'static,
) -> (watch::Receiver<Arc<Tokens>>, watch::Receiver<TokenReport>) {
    let publisher = Publisher::new(path.clone(), expired_uses);
    let receivers = (publisher.tokens.subscribe(), publisher.report.subscribe());
    publisher.publish(path.as_deref().map_or_else(|| Ok(Tokens::default()), read), now_s());
    if let Some(path) = path {
        reload::spawn(move || {
            if publisher.tokens.is_closed() {
                return ControlFlow::Break(());
            }
            publisher.publish(read(&path), now_s());
            ControlFlow::Continue(())
        });
    }
    receivers
}

impl Publisher {
    fn new(path: Option<PathBuf>, expired_uses: Arc<ExpiredUses>) -> Self {
        let report = TokenReport::new(Tokens::default().fingerprint());
        Self {
            path,
            tokens: watch::Sender::default(),
            expired_uses,
            report: watch::Sender::new(report),
        }
    }

    /// Applies the result of a read. The report follows the tokens, so a fingerprint that `status`
    /// shows is already enforced.
    fn publish(&self, result: Result<Tokens, TokenError>, now_s: u64) {
        let mut report = TokenReport::new(self.report.borrow().in_use.clone());
        // A missing file revokes all tokens, whereas an unreadable one changes none.
        let result = match result {
            Err(error) if error.is_missing() => Ok(Tokens::default()),
            result => result,
        };
        match result {
            Ok(tokens) if tokens == **self.tokens.borrow() => {}
            Ok(tokens) => {
                report.in_use = tokens.fingerprint();
                self.tokens.send_replace(Arc::new(tokens));
                tracing::info!(tokens = %report.in_use, "loaded the token file");
            }
            Err(error) => {
                let kept = &report.in_use;
                let problem = format!("cannot load {error}; the tokens in use stay: {kept}");
                report.problems.push(problem);
            }
        }

        let tokens = self.tokens.borrow().clone();
        if !tokens.has_valid(now_s) {
            let cause = match &self.path {
                Some(path) => format!("there is no valid access token in {}", path.display()),
                None => "there is no file of access tokens (--tokens)".to_owned(),
            };
            report.problems.push(format!(
                "{cause}; the HTTP port serves only its probes: see `cartwheel help token`"
            ));
        }
        report.problems.extend(tokens.expiry_problems(&self.expired_uses, now_s));
        report.next_expiry_s = tokens.next_expiry_s(now_s);

        self.report.send_replace(report);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::tokens::{Grant, Right, create};

    #[test]
    fn broken_file_keeps_the_last_tokens_and_a_missing_or_empty_one_has_none() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("tokens.toml");
        let grant = Grant { right: Right::Read, prefix: String::new() };
        let secret = create(&path, "shop", grant, None).expect("a token");
        let good = fs::read_to_string(&path).expect("a file");
        let publisher = Publisher::new(Some(path.clone()), Arc::default());
        for (contents, is_accepted, is_broken) in [
            (None, false, false),
            (Some("[shop"), false, true),
            (Some(&*good), true, false),
            (Some("[shop"), true, true),
            (Some(""), false, false),
            (Some(&*good), true, false),
            (None, false, false),
        ] {
            match contents {
                Some(text) => fs::write(&path, text).expect("it is written"),
                None if path.exists() => fs::remove_file(&path).expect("it is removed"),
                None => {}
            }
            publisher.publish(read(&path), 0);
            let report = publisher.report.borrow().clone();
            let found = publisher.tokens.borrow().find(&secret).is_some();
            assert_eq!(found, is_accepted, "{contents:?}");
            assert_eq!(report.in_use != "none", is_accepted, "{contents:?}");
            let reports = |words: &str| report.problems.iter().any(|text| text.contains(words));
            assert_eq!(reports("cannot load"), is_broken, "{contents:?}");
            assert_eq!(reports("no valid access token"), !is_accepted, "{contents:?}");
        }
    }
}
