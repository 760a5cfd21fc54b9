//! Reloading of a node's token file.
//!
//! A missing or empty file has no tokens, so every request is refused; one that disappears is also
//! reported. A file that is unreadable or broken changes nothing and is reported, so that a bad
//! edit locks no application out.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use cartwheel_client::service::TokenReport;
use tokio::{sync::watch, task::spawn_blocking, time::sleep};

use super::{TokenError, Tokens, read};

/// The pause between two reads of the file. Comparing modification times instead could miss a
/// revocation.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Publishes the tokens in use, and the report on them.
struct Publisher {
    tokens: watch::Sender<Arc<Tokens>>,
    report: watch::Sender<TokenReport>,
}

/// Reads the file, and keeps reloading it until the receiver of the tokens is dropped.
pub(crate) fn start(
    path: Option<PathBuf>,
) -> (watch::Receiver<Arc<Tokens>>, watch::Receiver<TokenReport>) {
    let publisher = Publisher::new();
    let receivers = (publisher.tokens.subscribe(), publisher.report.subscribe());
    if let Some(path) = path {
        publisher.publish(read(&path));
        tokio::spawn(publisher.follow(path.into()));
    }
    if receivers.0.borrow().by_hash.is_empty() {
        warn_of_no_tokens();
    }
    receivers
}

fn warn_of_no_tokens() {
    tracing::warn!(
        "there are no access tokens, so the HTTP port serves only /health and /ready; see \
         `cartwheel help token`"
    );
}

impl Publisher {
    fn new() -> Self {
        let tokens = Tokens::default();
        let report = TokenReport { in_use: tokens.fingerprint(), problem: None };
        Self { tokens: watch::Sender::new(Arc::new(tokens)), report: watch::Sender::new(report) }
    }

    async fn follow(self, path: Arc<Path>) {
        while !self.tokens.is_closed() {
            sleep(RELOAD_INTERVAL).await;
            let path = path.clone();
            // A disk that hangs must not block the threads that serve requests.
            match spawn_blocking(move || read(&path)).await {
                Ok(result) => self.publish(result),
                Err(error) => tracing::debug!(%error, "the token file was not read"),
            }
        }
    }

    /// Applies the result of a read. The report follows the tokens, so a fingerprint that `status`
    /// shows is already enforced.
    fn publish(&self, result: Result<Tokens, TokenError>) {
        let mut report = TokenReport { problem: None, ..self.report.borrow().clone() };
        let result = match result {
            Err(error) if error.is_missing() => {
                let had_file = !self.tokens.borrow().by_hash.is_empty()
                    || self.report.borrow().problem.is_some();
                report.problem =
                    had_file.then(|| format!("cannot load {error}; no token is valid"));
                Ok(Tokens::default())
            }
            result => result,
        };
        match result {
            Ok(tokens) if tokens == **self.tokens.borrow() => {}
            Ok(tokens) => {
                report.in_use = tokens.fingerprint();
                if tokens.by_hash.is_empty() {
                    warn_of_no_tokens();
                }
                self.tokens.send_replace(Arc::new(tokens));
                tracing::info!(tokens = %report.in_use, "loaded the token file");
            }
            Err(error) => {
                let kept = &report.in_use;
                let problem = format!("cannot load {error}; the tokens in use stay: {kept}");
                if self.report.borrow().problem.as_ref() != Some(&problem) {
                    tracing::warn!("{problem}");
                }
                report.problem = Some(problem);
            }
        }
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
        let publisher = Publisher::new();
        for (contents, is_accepted, has_problem) in [
            (None, false, false),
            (Some("[shop"), false, true),
            (Some(&*good), true, false),
            (Some("[shop"), true, true),
            (Some(""), false, false),
            (Some(&*good), true, false),
            (None, false, true),
            (None, false, true),
        ] {
            match contents {
                Some(text) => fs::write(&path, text).expect("it is written"),
                None if path.exists() => fs::remove_file(&path).expect("it is removed"),
                None => {}
            }
            publisher.publish(read(&path));
            let report = publisher.report.borrow().clone();
            let found = publisher.tokens.borrow().find(&secret).is_some();
            assert_eq!(found, is_accepted, "{contents:?}");
            assert_eq!(report.in_use != "none", is_accepted, "{contents:?}");
            assert_eq!(report.problem.is_some(), has_problem, "{contents:?}");
        }
    }
}
