//! The user, groups, capabilities and seccomp filters of the processes in a container.

use std::io;

use tenon_entrypoint::Launch;

/// An upper bound on the number of Linux capabilities, valid for any kernel.
const MAX_CAPABILITIES: u32 = 64;

/// Permanently drops all Linux capabilities of this process except those set in the mask `bits`.
fn drop_other_capabilities(bits: u64) {
    for capability in (0..MAX_CAPABILITIES).filter(|capability| bits >> capability & 1 == 0) {
        // SAFETY: prctl does not access memory here. The kernel ignores unknown numbers, which is
        // correct because the process cannot have such a capability.
        unsafe { libc::prctl(libc::PR_CAPBSET_DROP, capability, 0, 0, 0) };
    }
}

/// Makes this process run as the user of the container, and permanently drops its privileges. This
/// is the last step before the entrypoint is executed.
pub fn become_user(launch: &Launch) -> Result<(), String> {
    if launch.image.is_some() {
        super::inherited::reset();
    }
    // Without `no_new_privs`, installing a filter requires a capability that is dropped below.
    for filter in launch.image.iter().flat_map(|image| &image.seccomp_filters) {
        install_seccomp_filter(filter)?;
    }
    drop_other_capabilities(launch.capabilities);
    // If the user is mapped, the process already has the right IDs, and no other IDs exist.
    if !launch.image.as_ref().is_some_and(|image| image.maps_user) {
        set_ids(launch)?;
    }
    // SAFETY: umask and prctl do not access memory here.
    unsafe {
        libc::umask(0o022);
        if launch.no_new_privileges && libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) < 0 {
            return Err(fail("cannot set no_new_privs"));
        }
    }
    // Must come after changing the user, which would reset this setting.
    end_with_parent()
}

/// Makes this process root of its user namespace, without the groups of the agent.
pub fn become_root() -> Result<(), String> {
    set_ids(&Launch { uid: Some(0), gid: Some(0), ..Launch::default() })?;
    end_with_parent()
}

fn set_ids(launch: &Launch) -> Result<(), String> {
    let groups = &launch.groups;
    let has_user = launch.uid.is_some() || launch.gid.is_some();
    let keeps_groups = launch.image.as_ref().is_some_and(|image| image.keeps_groups);
    // SAFETY: the calls only use numbers, and a list of groups with its correct length.
    unsafe {
        if !keeps_groups
            && (!groups.is_empty() || has_user && !launch.user_namespace)
            && libc::setgroups(groups.len(), groups.as_ptr()) < 0
        {
            return Err(fail("cannot set the groups"));
        }
        if let Some(gid) = launch.gid
            && libc::setresgid(gid, gid, gid) < 0
        {
            return Err(fail(&format!("cannot become group {gid}")));
        }
        if let Some(uid) = launch.uid
            && libc::setresuid(uid, uid, uid) < 0
        {
            return Err(fail(&format!("cannot become user {uid}")));
        }
    }
    Ok(())
}

/// Tells the kernel to kill this process when its parent ends.
pub fn end_with_parent() -> Result<(), String> {
    // SAFETY: prctl does not access memory here.
    match unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL, 0, 0, 0) } {
        0.. => Ok(()),
        _ => Err(fail("cannot set the parent death signal")),
    }
}

/// Removes all effective, permitted and inheritable capabilities from this process.
pub fn drop_all_capabilities() -> Result<(), String> {
    const CAPABILITY_VERSION_3: u32 = 0x2008_0522;
    let (mut header, sets) = ([CAPABILITY_VERSION_3, 0], [0u32; 6]);
    // SAFETY: the arrays have the layout that the kernel expects for this version.
    match unsafe { libc::syscall(libc::SYS_capset, header.as_mut_ptr(), sets.as_ptr()) } {
        0.. => Ok(()),
        _ => Err(fail("cannot drop capabilities")),
    }
}

fn install_seccomp_filter(filter: &[u8]) -> Result<(), String> {
    let len = u16::try_from(filter.len() / size_of::<libc::sock_filter>())
        .map_err(|_| "the seccomp filter is too long".to_owned())?;
    let program = libc::sock_fprog { len, filter: filter.as_ptr().cast_mut().cast() };
    // SAFETY: the kernel only copies `len` instructions, which `filter` contains.
    match unsafe {
        libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &raw const program)
    } {
        0.. => Ok(()),
        _ => Err(fail("cannot install the seccomp filter")),
    }
}

/// Returns a message with the error of the last system call.
fn fail(what: &str) -> String {
    format!("{what}: {}", io::Error::last_os_error())
}
