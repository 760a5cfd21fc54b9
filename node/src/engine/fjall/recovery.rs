//! Recovery thread: keeps fjall from truncating a journal that it merely failed to read (rule R2).
//!
//! fjall takes an OS error at an item's compression byte for the end of the journal. It truncates
//! the journal there, fsyncs it, and starts to flush before it returns. A copy to repair it from
//! would need space on a disk that may be full. The [`journal`](super::journal) module therefore
//! makes every truncation that is right, and fjall opens on a thread that Linux refuses all others.
//! The refusal is an EIO, which fails the open as any other read error does.
//!
//! **Internals:** fjall does not truncate a journal that ends with a valid batch. Its worker
//! inherits the restriction, and calls `ftruncate` only to preallocate a journal.

use std::{io, panic, thread};

/// Runs `open` on a thread that cannot truncate files.
pub(super) fn without_truncation<T: Send>(open: impl FnOnce() -> T + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let thread = thread::Builder::new().name("recovery".into()).spawn_scoped(scope, || {
            #[cfg(all(target_os = "linux", target_pointer_width = "64", target_endian = "little"))]
            if let Err(error) = forbid_truncation() {
                tracing::warn!(%error, "without seccomp, a read error can truncate the journal");
            }
            open()
        })?;
        Ok(thread.join().unwrap_or_else(|payload| panic::resume_unwind(payload)))
    })
}

/// Installs a seccomp filter for this thread, and for the threads that it starts.
#[cfg(all(target_os = "linux", target_pointer_width = "64", target_endian = "little"))]
fn forbid_truncation() -> io::Result<()> {
    use std::mem::offset_of;

    use nix::libc::{self, c_ulong, seccomp_data, sock_filter, sock_fprog};

    /// The length that fjall gives a new journal, in bytes.
    const PREALLOCATED_BYTES: u32 = 64 << 20;
    const LOAD: u16 = (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS) as u16;
    /// Skips `jt` instructions if the loaded word equals `k`, and otherwise `jf`.
    const COMPARE: u16 = (libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K) as u16;
    const RETURN: u16 = (libc::BPF_RET | libc::BPF_K) as u16;

    let second_argument = offset_of!(seccomp_data, args) + size_of::<u64>();
    let mut filter = [
        sock_filter { code: LOAD, k: offset_of!(seccomp_data, nr) as u32, jt: 0, jf: 0 },
        sock_filter { code: COMPARE, k: libc::SYS_ftruncate as u32, jt: 0, jf: 3 },
        sock_filter { code: LOAD, k: second_argument as u32, jt: 0, jf: 0 },
        sock_filter { code: COMPARE, k: PREALLOCATED_BYTES, jt: 1, jf: 0 },
        sock_filter { code: RETURN, k: libc::SECCOMP_RET_ERRNO | libc::EIO as u32, jt: 0, jf: 0 },
        sock_filter { code: RETURN, k: libc::SECCOMP_RET_ALLOW, jt: 0, jf: 0 },
    ];
    let program = sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    let mode = c_ulong::from(libc::SECCOMP_MODE_FILTER);

    // With this flag, a filter needs no privileges.
    rustix::thread::set_no_new_privs(true)?;
    #[expect(unsafe_code, reason = "neither rustix nor nix installs a seccomp filter")]
    // SAFETY: the kernel only copies `program` and `filter`, which outlive the call.
    let result = unsafe { libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
