//! Files that only their owner may read, because they have a token or a customer's data.

use std::{
    fs::{File, Permissions},
    io::{self, Write},
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::Path,
};

const MODE: u32 = 0o600;

/// Writes a file with mode 600, even if it exists with another.
pub(super) fn write(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::options().write(true).create(true).truncate(true).mode(MODE).open(path)?;
    restrict(&file);
    file.write_all(text.as_bytes())
}

/// Gives a regular file mode 600, and leaves a terminal or a pipe as it is. A failure is only a
/// warning, because some file systems have no modes.
pub(super) fn restrict(file: &File) {
    let restricted = file.metadata().and_then(|metadata| {
        if !metadata.is_file() || metadata.permissions().mode() & 0o777 == MODE {
            return Ok(());
        }
        file.set_permissions(Permissions::from_mode(MODE))
    });
    if let Err(error) = restricted {
        crate::output::warning(format!("cannot restrict the file to its owner: {error}"));
    }
}
