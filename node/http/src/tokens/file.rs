//! The token file on disk: reading it, and changing it atomically.

use std::{
    fs::{self, File},
    io::{self, BufReader, Read, Write},
    os::unix::fs::{MetadataExt, fchown},
    path::Path,
    time::SystemTime,
};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use cartwheel_text::Decoder;
use ring::rand::{SecureRandom, SystemRandom};
use tempfile::NamedTempFile;

use super::{Expiry, Grant, Token, TokenError, Tokens, sha256};

/// The maximum size of a token file. It has room for thousands of tokens.
const MAX_FILE_BYTES: usize = 1 << 20;
/// The start of every token, by which secret scanners and people recognize one.
pub(super) const SECRET_PREFIX: &str = "cw_";

/// Reads a token file.
///
/// # Errors
/// Fails if the file is missing, unreadable or broken.
pub fn read(path: &Path) -> Result<Tokens, TokenError> {
    let mut text = String::new();
    File::open(path)
        .map(|file| Decoder::new(BufReader::new(file)))
        .and_then(|file| file.take(MAX_FILE_BYTES as u64 + 1).read_to_string(&mut text))
        .map_err(failed(path))?;
    let tokens = check_size(&text).and_then(|()| Tokens::parse(&text));
    tokens.map_err(|why| TokenError::Broken { path: path.to_owned(), why })
}

/// Adds a new token to the file, which is created if necessary, and returns the token.
///
/// # Errors
/// Fails if the name is invalid or taken, if the prefix is invalid, or if the file is broken, full
/// or cannot be replaced.
pub fn create(
    path: &Path,
    name: &str,
    Grant { right, prefix }: Grant,
    expires: Option<SystemTime>,
) -> Result<String, TokenError> {
    let mut random = [0; 32];
    SystemRandom::new().fill(&mut random).expect("the operating system supplies random bytes");
    let secret = format!("{SECRET_PREFIX}{}", URL_SAFE_NO_PAD.encode(random));
    let token = Token { right, prefix, expires: expires.map(Expiry), sha256: sha256(&secret) };
    token.check(name).map_err(TokenError::Invalid)?;
    change(path, |tokens| {
        if tokens.by_name().contains_key(name) {
            return Err(format!("already has a token {name}; revoke it, or choose another name"));
        }
        tokens.by_hash.insert(token.sha256.clone(), (name.to_owned(), token));
        Ok(())
    })?;
    Ok(secret)
}

/// Removes a token from the file, and returns those that remain.
///
/// # Errors
/// Fails if the file has no such token, is broken or cannot be replaced.
pub fn revoke(path: &Path, name: &str) -> Result<Tokens, TokenError> {
    fs::metadata(path).map_err(failed(path))?;
    change(path, |tokens| {
        if !tokens.by_name().contains_key(name) {
            return Err(format!("has no token {name}; see `cartwheel token list`"));
        }
        tokens.by_hash.retain(|_, (known, _)| known != name);
        Ok(())
    })
}

/// Applies `edit` to the file durably, and returns the new tokens. The error of `edit` is a phrase
/// that follows the file's name.
fn change(
    path: &Path,
    edit: impl FnOnce(&mut Tokens) -> Result<(), String>,
) -> Result<Tokens, TokenError> {
    // Replacing a symbolic link would leave its target, which a node may read, unchanged.
    let target = if path.is_symlink() { fs::canonicalize(path) } else { std::path::absolute(path) };
    let target = target.map_err(failed(path))?;
    let dir = target.parent().unwrap_or(&target);
    // Without a lock, a concurrent change could write back a token that this one revokes. The file
    // itself cannot carry the lock, because it is replaced.
    let locked = File::open(dir).map_err(failed(dir))?;
    locked.lock().map_err(failed(dir))?;
    let mut tokens = match read(&target) {
        Err(error) if error.is_missing() => Tokens::default(),
        result => result?,
    };
    let refused = |why| TokenError::Refused(format!("{} {why}", path.display()));
    edit(&mut tokens).map_err(refused)?;
    let text = tokens.to_toml();
    check_size(&text).map_err(|why| refused(format!("is full: {why}")))?;
    replace(dir, &target, &text).and_then(|()| locked.sync_all()).map_err(failed(path))?;
    Ok(tokens)
}

/// Replaces a file in `dir` atomically. Only its owner can access a new file. An existing one keeps
/// its owner, group and mode, because a node that could no longer read it would miss a revocation.
fn replace(dir: &Path, path: &Path, text: &str) -> io::Result<()> {
    let mut new = NamedTempFile::new_in(dir)?;
    new.write_all(text.as_bytes())?;
    match fs::metadata(path) {
        Ok(old) => {
            fchown(new.as_file(), Some(old.uid()), Some(old.gid())).map_err(|error| {
                io::Error::new(error.kind(), format!("cannot keep its owner and group: {error}"))
            })?;
            new.as_file().set_permissions(old.permissions())?;
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    new.as_file().sync_all()?;
    new.persist(path)?;
    Ok(())
}

fn check_size(text: &str) -> Result<(), String> {
    if text.len() > MAX_FILE_BYTES {
        return Err(format!("a token file has at most {MAX_FILE_BYTES} bytes"));
    }
    Ok(())
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> TokenError {
    move |source| TokenError::Io { path: path.to_owned(), source }
}
