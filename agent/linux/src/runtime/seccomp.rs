//! Compiles the seccomp filters that limit the system calls of a container.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;

use seccompiler::{
    BackendError, BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition,
    SeccompFilter, SeccompRule,
};
use tenon_task::policy::Rights;

use super::system_calls::{
    BY_CAPABILITY, COMMON, FOR_NESTING, KEYRINGS, NESTING_CAPABILITIES, OF_ARCHITECTURE, RECENT,
};

/// The flags of `clone` that create namespaces.
const NAMESPACE_FLAGS: libc::c_int = libc::CLONE_NEWNS
    | libc::CLONE_NEWUTS
    | libc::CLONE_NEWIPC
    | libc::CLONE_NEWUSER
    | libc::CLONE_NEWPID
    | libc::CLONE_NEWNET
    | libc::CLONE_NEWCGROUP;
/// The allowed arguments of `personality`: the default, 32-bit and Linux 2.6 personalities, and
/// the query for the current one.
const PERSONALITIES: [u64; 5] = [0, 0x8, 0x2_0000, 0x2_0008, 0xffff_ffff];
/// The socket families that containers cannot use. `AF_VSOCK` reaches the hypervisor from any
/// network namespace. `AF_ALG` exposes the kernel's cryptographic code, which has had
/// vulnerabilities that give root access.
const BLOCKED_SOCKET_FAMILIES: [libc::c_int; 2] = [libc::AF_VSOCK, libc::AF_ALG];
/// The numbers of recent and future system calls. If such a call is not allowed, it fails with
/// ENOSYS, so that C libraries use an older call instead.
const RECENT_NUMBERS: RangeInclusive<i64> = 451..=500;

/// The seccomp rules for each system call number. An empty rule list matches any arguments.
type Rules = BTreeMap<i64, Vec<SeccompRule>>;

/// Returns the seccomp filters of a container in the kernel's format. The list is empty if the
/// container controls the machine or is unconfined.
pub fn filters(rights: &Rights) -> io::Result<Vec<Vec<u8>>> {
    if rights.controls_machine() || rights.seccomp_unconfined {
        return Ok(Vec::new());
    }
    build_filters(rights).map_err(|error| {
        io::Error::other(format!("cannot compile the seccomp filter for this machine: {error}"))
    })
}

/// Returns whether the filters of a container let it create mounts.
pub fn allows_mounts(rights: &Rights) -> bool {
    rights.seccomp_unconfined || rights.capabilities.has("SYS_ADMIN")
}

fn build_filters(rights: &Rights) -> Result<Vec<Vec<u8>>, BackendError> {
    let mut allowed = allowed_calls(rights)?;
    // A filter cannot inspect the flags of `clone3`. With ENOSYS, programs use `clone` instead.
    let missing = RECENT_NUMBERS.chain([libc::SYS_clone3]);
    // Container runtimes work without keyrings only if the kernel seems to have none.
    let missing = missing.chain(KEYRINGS.iter().copied().filter(|_| rights.may_nest));
    let missing = missing.filter(|number| !allowed.contains_key(number));
    let missing: Rules = missing.map(|number| (number, Vec::new())).collect();
    // Each filter has only one error code, so the first filter leaves these calls to the second.
    allowed.extend(missing.clone());
    let error = |code: libc::c_int| SeccompAction::Errno(code.cast_unsigned());
    Ok(vec![
        compile(allowed, SeccompAction::Allow, error(libc::EPERM))?,
        compile(missing, error(libc::ENOSYS), SeccompAction::Allow)?,
    ])
}

fn allowed_calls(rights: &Rights) -> Result<Rules, BackendError> {
    let first_argument = |comparison, value| {
        let condition = SeccompCondition::new(0, SeccompCmpArgLen::Dword, comparison, value)?;
        SeccompRule::new(vec![condition])
    };
    let no_namespaces = SeccompCmpOp::MaskedEq(NAMESPACE_FLAGS.cast_unsigned().into());
    let personalities = PERSONALITIES.iter().map(|&it| first_argument(SeccompCmpOp::Eq, it));
    // A rule matches if all of its conditions hold, so the families need one common rule.
    let other_families = BLOCKED_SOCKET_FAMILIES.iter().map(|family| {
        let family = family.cast_unsigned().into();
        SeccompCondition::new(0, SeccompCmpArgLen::Dword, SeccompCmpOp::Ne, family)
    });
    let other_families = SeccompRule::new(other_families.collect::<Result<_, _>>()?)?;
    let mut rules = Rules::from([
        (libc::SYS_clone, vec![first_argument(no_namespaces, 0)?]),
        (libc::SYS_personality, personalities.collect::<Result<_, _>>()?),
        (libc::SYS_socket, vec![other_families]),
    ]);
    let is_granted = |name: &str| {
        (rights.privileged || rights.capabilities.has(name))
            && (!rights.may_nest || NESTING_CAPABILITIES.contains(&name))
    };
    let granted = BY_CAPABILITY.iter().filter(|(name, _)| is_granted(name));
    let lists = [COMMON, OF_ARCHITECTURE, RECENT].into_iter().chain(granted.map(|it| it.1));
    let lists = lists.chain(rights.may_nest.then_some(FOR_NESTING));
    rules.extend(lists.flatten().map(|&number| (number, Vec::new())));
    Ok(rules)
}

fn compile(
    rules: Rules,
    on_match: SeccompAction,
    otherwise: SeccompAction,
) -> Result<Vec<u8>, BackendError> {
    let filter = SeccompFilter::new(rules, otherwise, on_match, std::env::consts::ARCH.try_into()?);
    let mut bytes = Vec::new();
    for instruction in BpfProgram::try_from(filter?)? {
        bytes.extend(instruction.code.to_ne_bytes());
        bytes.extend([instruction.jt, instruction.jf]);
        bytes.extend(instruction.k.to_ne_bytes());
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;
    use rustix::net::{AddressFamily, SocketType, socket};
    use tenon_task::policy::Capabilities;

    use super::*;

    #[test]
    fn the_filters_refuse_dangerous_socket_families() {
        let filters = filters(&Rights::default()).unwrap();
        // The filters only apply to the thread that installs them.
        let filtered = std::thread::spawn(move || {
            for bytes in filters {
                let decode = |bytes: &[u8]| seccompiler::sock_filter {
                    code: u16::from_ne_bytes([bytes[0], bytes[1]]),
                    jt: bytes[2],
                    jf: bytes[3],
                    k: u32::from_ne_bytes(bytes[4..].try_into().unwrap()),
                };
                let program: BpfProgram = bytes.chunks(8).map(decode).collect();
                seccompiler::apply_filter(&program).unwrap();
            }
            // The kernel rejects the invalid type with EINVAL if the filters let the call pass.
            [
                AddressFamily::from_raw(libc::AF_ALG as u16),
                AddressFamily::VSOCK,
                AddressFamily::INET,
            ]
            .map(|family| socket(family, SocketType::from_raw(u32::MAX), None).unwrap_err())
        });
        assert_eq!(filtered.join().unwrap(), [Errno::PERM, Errno::PERM, Errno::INVAL]);
    }

    #[test]
    fn nesting_allows_namespaces_but_no_other_parts_of_the_kernel() {
        let rights = Rights { privileged: true, may_nest: true, ..Rights::default() };
        let allowed = allowed_calls(&rights).unwrap();
        for number in [libc::SYS_mount, libc::SYS_clone, libc::SYS_pivot_root] {
            assert!(allowed[&number].is_empty(), "{number}");
        }
        for number in [libc::SYS_bpf, libc::SYS_syslog, libc::SYS_keyctl, libc::SYS_init_module] {
            assert!(!allowed.contains_key(&number), "{number}");
        }
        assert!(!allowed[&libc::SYS_socket].is_empty());
    }

    #[test]
    #[cfg(target_arch = "x86_64")]
    fn calls_that_libc_does_not_name_are_allowed_as_in_docker() {
        let default = allowed_calls(&Rights::default()).unwrap();
        let capabilities = Capabilities::AllBut(Default::default());
        let all = allowed_calls(&Rights { capabilities, ..Rights::default() }).unwrap();
        // `io_pgetevents`, `uretprobe`, `statmount` and `listmount`.
        assert!([333, 335, 457, 458].iter().all(|number| default.contains_key(number)));
        for number in [libc::SYS_iopl, libc::SYS_ioperm, 459, 460, 461] {
            assert!(!default.contains_key(&number) && all.contains_key(&number), "{number}");
        }
    }

    #[test]
    fn capabilities_allow_more_system_calls() {
        let default = allowed_calls(&Rights::default()).unwrap();
        let capabilities = Capabilities::AllBut(Default::default());
        let all = allowed_calls(&Rights { capabilities, ..Rights::default() }).unwrap();
        for number in [libc::SYS_mount, libc::SYS_unshare, libc::SYS_bpf, libc::SYS_clone3] {
            assert!(!default.contains_key(&number) && all.contains_key(&number), "{number}");
        }
        assert!(!default[&libc::SYS_clone].is_empty() && all[&libc::SYS_clone].is_empty());
        assert!(!all.contains_key(&libc::SYS_keyctl));
    }
}
