//! The system calls behind signal handling.

use std::{ffi::c_int, process::Command};

use signal_hook::low_level;

/// On Linux, makes the kernel kill the child when the thread that spawns it ends, even if the parent gets no chance to clean up.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "pre_exec has no safe form")]
pub fn kill_with_parent(command: &mut Command) {
    use std::os::unix::process::CommandExt as _;

    use rustix::process::{Signal, getpid, getppid, set_parent_process_death_signal};

    let parent = getpid();
    let watch_parent = move || {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        // The parent may have ended before that call.
        if getppid() == Some(parent) { Ok(()) } else { Err(rustix::io::Errno::SRCH.into()) }
    };
    // SAFETY: the closure only makes system calls. It does not allocate or lock.
    unsafe { command.pre_exec(watch_parent) };
}

/// Only Linux can tie a child's lifetime to its parent's.
#[cfg(not(target_os = "linux"))]
pub fn kill_with_parent(_: &mut Command) {}

#[expect(unsafe_code, reason = "sigaction has no safe form")]
pub(crate) fn is_ignored(signal: c_int) -> bool {
    // SAFETY: all zeros is a valid `sigaction`. Without a new action, the call only writes the current one into it.
    unsafe {
        let mut current: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal, std::ptr::null(), &raw mut current) == 0
            && current.sa_sigaction == libc::SIG_IGN
    }
}

/// Whether this is the first process of a container, to which the kernel applies no default actions.
pub(crate) fn is_init() -> bool {
    rustix::process::getpid().is_init()
}

/// Ends the process by the signal's default action. A shell ends a script at Ctrl-C only if its command has died of the signal.
pub(crate) fn terminate(signal: c_int) -> ! {
    if !is_init() {
        let _ = low_level::emulate_default_handler(signal);
    }
    exit(signal)
}

/// Exits with the status that a shell reports for the signal. Nothing is flushed, because that could block.
pub(crate) fn exit(signal: c_int) -> ! {
    low_level::exit(128 + signal)
}
