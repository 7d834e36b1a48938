//! Sets the soft resource limits of this process, which the commands of a step inherit.

/// The highest limit of open files that a container starts with. Some programs need time or memory
/// for each possible descriptor.
const MAX_OPEN_FILES: libc::rlim_t = 1 << 20;

/// The type of constants such as `RLIMIT_NOFILE`, which depends on the C library.
#[cfg(target_env = "gnu")]
type Resource = libc::__rlimit_resource_t;
#[cfg(not(target_env = "gnu"))]
type Resource = libc::c_int;

/// Allows as many open files as the hard limit permits, up to [`MAX_OPEN_FILES`].
pub fn raise_open_files() {
    set_soft_limit(libc::RLIMIT_NOFILE, MAX_OPEN_FILES);
}

/// Sets the soft limit of a resource to `wanted`, or to the hard limit if that is lower.
pub fn set_soft_limit(resource: Resource, wanted: libc::rlim_t) {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: `limit` is a valid location for both calls. If they fail, the old limit remains.
    unsafe {
        if libc::getrlimit(resource, &raw mut limit) == 0 {
            limit.rlim_cur = limit.rlim_max.min(wanted);
            libc::setrlimit(resource, &raw const limit);
        }
    }
}
