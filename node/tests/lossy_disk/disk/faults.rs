//! Injected OS errors: fails the nth file operation of chosen threads.

use fuser::Errno;

/// Selects the operations that count, by the name of their thread and by their description.
pub(crate) type Filter = fn(&str, &str) -> bool;

/// A planned error, and what it has hit.
pub(crate) struct Fault {
    /// The number of operations that still succeed before the error.
    skip: usize,
    errno: Errno,
    /// Whether the failed operation goes on failing on the same file, which defeats a retry.
    repeats: bool,
    is_target: Filter,
    /// The operation that has failed, such as `open fjall/0.jnl`.
    pub(super) hit: Option<String>,
}

impl Fault {
    pub(crate) fn new(skip: usize, errno: Errno, repeats: bool, is_target: Filter) -> Self {
        Self { skip, errno, repeats, is_target, hit: None }
    }

    /// Returns a fault that fails every read of the file that begins at this offset.
    pub(crate) fn bad_sector(path: &str, offset: u64) -> Self {
        let hit = Some(format!("read byte {offset} of {path}"));
        Self { hit, ..Self::new(0, Errno::EIO, true, |_, _| true) }
    }

    /// Counts an operation of the thread with this id, and returns the error if it is due.
    pub(super) fn apply(&mut self, thread: u32, operation: String) -> Result<(), Errno> {
        let name = std::fs::read_to_string(format!("/proc/self/task/{thread}/comm"));
        if !name.is_ok_and(|name| (self.is_target)(name.trim_end(), &operation)) {
            return Ok(());
        }
        if let Some(hit) = &self.hit {
            return if self.repeats && *hit == operation { Err(self.errno) } else { Ok(()) };
        }
        if self.skip > 0 {
            self.skip -= 1;
            return Ok(());
        }
        self.hit = Some(operation);
        Err(self.errno)
    }
}
