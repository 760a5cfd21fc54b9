//! Token expiry as operators see it: tokens that expire soon, and expired ones that are still sent.

use std::collections::BTreeMap;

use parking_lot::{Mutex, MutexGuard};

use super::{Token, Tokens};

/// How long before its expiry a token is reported, in seconds. The file does not say when a token
/// was created, so this cannot be a share of its lifetime.
const NOTICE_S: u64 = 14 * 24 * 60 * 60;
/// How long a token is reported after it has expired, or has last been sent since, in seconds. It
/// exceeds the delay of the alert on a node's problems.
const IN_USE_FOR_S: u64 = 15 * 60;

/// When each expired token was last sent, by its hash, in seconds since the Unix epoch.
#[derive(Debug, Default)]
pub(crate) struct ExpiredUses(Mutex<BTreeMap<String, u64>>);

impl ExpiredUses {
    /// Records that a request with this token was refused, because the token has expired.
    pub(crate) fn record(&self, token: &Token, now_s: u64) {
        self.lock().insert(token.sha256.clone(), now_s);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.0.lock()
    }
}

impl Tokens {
    /// Returns whether any token is accepted at `now_s`.
    pub(super) fn has_valid(&self, now_s: u64) -> bool {
        self.by_hash.values().any(|(_, token)| !token.is_expired(now_s))
    }

    /// Returns the earliest expiry after `now_s`, in seconds since the Unix epoch.
    pub(super) fn next_expiry_s(&self, now_s: u64) -> Option<u64> {
        let expiries = self.by_hash.values().filter_map(|(_, token)| token.expires);
        expiries.map(|expires| expires.unix_s()).filter(|expires_s| *expires_s > now_s).min()
    }

    /// Returns a sentence each on the tokens that are used after their expiry, have just expired,
    /// and expire soon.
    pub(super) fn expiry_problems(&self, uses: &ExpiredUses, now_s: u64) -> Vec<String> {
        let mut uses = uses.lock();
        uses.retain(|_, used_s| now_s.abs_diff(*used_s) < IN_USE_FOR_S);
        let in_use = self.describe(
            |token| token.is_expired(now_s) && uses.contains_key(&token.sha256),
            "is still in use, but expired at",
        );
        let just_expired = self.describe(
            |token| {
                token.is_expired(now_s)
                    && !token.is_expired(now_s.saturating_sub(IN_USE_FOR_S))
                    && !uses.contains_key(&token.sha256)
            },
            "expired at",
        );
        let expiring = self.describe(
            |token| !token.is_expired(now_s) && token.is_expired(now_s + NOTICE_S),
            "expires at",
        );
        in_use.into_iter().chain(just_expired).chain(expiring).collect()
    }

    /// Names the selected token that expires first, and counts the others.
    fn describe(&self, is_selected: impl Fn(&Token) -> bool, verb: &str) -> Option<String> {
        let selected: Vec<_> = self
            .by_hash
            .values()
            .filter(|(_, token)| is_selected(token))
            .filter_map(|(name, token)| Some((token.expires?, name)))
            .collect();
        let (expires, name) =
            selected.iter().min_by_key(|(expires, name)| (expires.unix_s(), *name))?;
        let expires = String::from(*expires);
        let others = match selected.len() - 1 {
            0 => String::new(),
            count => format!(" (and {count} more: see `cartwheel token list`)"),
        };
        Some(format!(
            "the access token {name} {verb} {expires}{others}; give its clients a new one, and \
             revoke it"
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;
    use crate::tokens::{Grant, Right, create, read};

    const DAY_S: u64 = 24 * 60 * 60;

    #[test]
    fn token_is_reported_for_its_last_14_days_and_then_while_it_is_in_use() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("tokens.toml");
        let [shop, _] = [("shop", 90), ("later", 100)].map(|(name, day)| {
            let grant = Grant { right: Right::Read, prefix: String::new() };
            let expires = UNIX_EPOCH + Duration::from_secs(day * DAY_S);
            create(&path, name, grant, Some(expires)).expect("a token")
        });
        let tokens = read(&path).expect("a valid file");
        let uses = ExpiredUses::default();
        let problems = |now_s| tokens.expiry_problems(&uses, now_s).join("\n");
        assert_eq!(problems(76 * DAY_S - 1), "");
        assert!(problems(76 * DAY_S).contains("shop expires at 1970-04-01T00:00:00Z; "));
        assert!(problems(86 * DAY_S).contains("shop expires at 1970-04-01T00:00:00Z (and 1 more"));
        assert_eq!(tokens.next_expiry_s(90 * DAY_S - 1), Some(90 * DAY_S));
        assert_eq!(tokens.next_expiry_s(90 * DAY_S), Some(100 * DAY_S));

        assert!(tokens.has_valid(100 * DAY_S - 1) && !tokens.has_valid(100 * DAY_S));
        assert!(problems(100 * DAY_S).contains("later expired at"));

        let late_s = 100 * DAY_S + IN_USE_FOR_S;
        assert_eq!(problems(late_s), "");
        uses.record(tokens.find(&shop).expect("it is known"), late_s);
        assert!(problems(late_s + IN_USE_FOR_S - 1).contains("shop is still in use"));
        assert_eq!(problems(late_s + IN_USE_FOR_S), "");
    }
}
