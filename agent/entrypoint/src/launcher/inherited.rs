//! Resets the settings that a container would otherwise inherit from the shell or service that has
//! started the agent. Container engines start their containers with the same values.

use crate::resource_limits;

/// The usual limit of the stack in bytes. Many programs derive the stack size of threads from it.
const STACK_BYTES: libc::rlim_t = 8 << 20;
/// The number of the last signal.
const LAST_SIGNAL: libc::c_int = 64;

/// Resets the soft resource limits, and stops ignoring signals.
pub fn reset() {
    resource_limits::raise_open_files();
    resource_limits::set_soft_limit(libc::RLIMIT_NPROC, libc::RLIM_INFINITY);
    resource_limits::set_soft_limit(libc::RLIMIT_STACK, STACK_BYTES);
    let default_action = [0_u64; 4];
    for signal in 1..=LAST_SIGNAL {
        // SAFETY: the array has the size of the kernel's `sigaction`, and zeros select the default
        // action. The C library's function would refuse the signals that it uses itself.
        unsafe {
            let no_old_action = std::ptr::null_mut::<u64>();
            let mask_size = size_of::<u64>();
            libc::syscall(
                libc::SYS_rt_sigaction,
                signal,
                default_action.as_ptr(),
                no_old_action,
                mask_size,
            );
        }
    }
}
