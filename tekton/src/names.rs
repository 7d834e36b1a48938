//! Names of the objects that belong to a run: TaskRuns, pods, volumes and claims.
//!
//! Each name is computed from its arguments only, so that a replay of the log creates the same
//! names. Where Kubernetes uses random characters, the random bits are an argument.

use md5::{Digest, Md5};
use sha2::Sha256;

use crate::k8s::PersistentVolumeClaim;

/// The number of times that a volume name in use is hashed again, as in Tekton. Further rounds hash
/// a counter, because repeated hashing can lead back to the same name.
const ROUNDS_OF_TEKTON: usize = 8;
/// Maximum length in bytes of the names of runs and of all generated names.
pub const MAX_NAME_LENGTH: usize = 63;
/// Number of hexadecimal digits of an MD5 digest, which replaces a part of long names.
const MD5_LENGTH: usize = 32;
/// The characters that Kubernetes uses for random suffixes of names. They contain no vowels, so
/// that they do not form words.
const RANDOM_ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";

/// Shortens a text to at most `length` bytes, without cutting a character.
fn truncate(text: &str, length: usize) -> &str {
    &text[..text.floor_char_boundary(length)]
}

/// Builds the name of a child object by appending `suffix` to `parent`. As in Tekton, a name that
/// is too long is shortened with an MD5 digest.
pub fn child_name(parent: &str, suffix: &str) -> String {
    if parent.len() + suffix.len() <= MAX_NAME_LENGTH {
        return format!("{parent}{suffix}");
    }
    let head = MAX_NAME_LENGTH - MD5_LENGTH;
    let name = if head > suffix.len() {
        let digest = hex::encode(Md5::digest(parent.as_bytes()));
        format!("{}{digest}{suffix}", truncate(parent, head - suffix.len()))
    } else {
        // The suffix does not fit next to the digest. The digest then covers the suffix too, and as
        // much of the suffix as possible follows it.
        let digest = hex::encode(Md5::digest(format!("{parent}{suffix}").as_bytes()));
        let start = truncate(parent, head);
        let rest = MAX_NAME_LENGTH - start.len() - digest.len();
        format!("{start}{digest}{}", truncate(suffix, rest))
    };
    // knative removes characters that are not allowed at the end of a name.
    name.trim_end_matches(|c: char| !c.is_ascii_alphanumeric()).to_owned()
}

/// Returns the names for the TaskRuns of a PipelineTask. If the task has several TaskRuns, each
/// name ends in an index.
pub fn task_run_names(pipeline_run: &str, pipeline_task: &str, count: usize) -> Vec<String> {
    let plain = child_name(pipeline_run, &format!("-{pipeline_task}"));
    if count == 1 {
        return vec![plain];
    }
    let longest = MAX_NAME_LENGTH - format!("-{count}").len();
    (0..count)
        .map(|i| {
            let name = child_name(pipeline_run, &format!("-{pipeline_task}-{i}"));
            if name.ends_with(&format!("-{i}")) {
                name
            } else {
                format!("{}-{i}", truncate(&plain, longest))
            }
        })
        .collect()
}

/// Returns the name of the pod for an attempt of a TaskRun. `retry` is 0 for the first attempt.
pub fn pod_name(task_run: &str, retry: usize) -> String {
    match retry {
        0 => child_name(task_run, "-pod"),
        n => child_name(task_run, &format!("-pod-retry{n}")),
    }
}

/// Infers from an object's name which run it may belong to. Returns the candidate run names. If the
/// name was shortened with an MD5 digest, also returns the surviving prefix of the run name.
pub fn possible_parents(name: &str) -> (Vec<&str>, Option<&str>) {
    let whole = name.match_indices('-').map(|(at, _)| &name[..at]).filter(|name| !name.is_empty());
    // Names of matrix TaskRuns can contain a digest without its last digits, so a few missing
    // digits are accepted.
    let least = MD5_LENGTH - 6;
    let is_hex = |byte: &u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    let at = name.as_bytes().windows(least).position(|part| part.iter().all(is_hex));
    (whole.collect(), at.and_then(|at| name.get(..at)))
}

/// Returns true if Kubernetes accepts the name for an object: a DNS subdomain such as
/// `v1.my-cache`.
pub fn is_subdomain(name: &str) -> bool {
    let inside = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_label = |label: &str| {
        !label.is_empty()
            && label.bytes().all(inside)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    name.len() <= 253 && name.split('.').all(is_label)
}

/// Creates a name from the prefix in `generateName`, as Kubernetes does. The five characters at its
/// end are computed from the random number `bits`.
pub fn generated_name(generate_name: &str, mut bits: u64) -> String {
    let mut name = truncate(generate_name, MAX_NAME_LENGTH - 5).to_owned();
    let radix = RANDOM_ALPHABET.len() as u64;
    for _ in 0..5 {
        name.push(char::from(RANDOM_ALPHABET[(bits % radix) as usize]));
        bits /= radix;
    }
    name
}

/// Returns whether valid names can be generated from this prefix. An object that also has a `name`
/// passes validation with any `generateName`, so check the prefix before you use it.
pub fn is_valid_prefix(generate_name: &str) -> bool {
    !generate_name.is_empty() && is_subdomain(&generated_name(generate_name, 0))
}

/// Strips a random suffix added by [`generated_name`], such as `-x7k2p`. Random suffixes have no
/// vowels, so ordinary words are rarely stripped by mistake.
pub fn without_random_suffix(name: &str) -> &str {
    let is_added =
        |end: &str| end.len() == 5 && end.bytes().all(|it| RANDOM_ALPHABET.contains(&it));
    match name.rsplit_once('-') {
        Some((written, end)) if !written.is_empty() && is_added(end) => written,
        _ => name,
    }
}

/// Shortens a name to 63 characters, and removes punctuation at its end, where Kubernetes does not
/// allow it.
pub fn restrict_length(base: &str) -> String {
    truncate(base, MAX_NAME_LENGTH)
        .trim_end_matches(|c: char| !c.is_ascii_alphanumeric())
        .to_owned()
}

/// Returns a short name for an object: `prefix-` and the first `length` digits of a hash of `name`.
pub fn hashed_name(prefix: &str, name: &str, length: usize) -> String {
    let hash = name
        .bytes()
        .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    let digits = format!("{hash:x}");
    format!("{prefix}-{:0<length$}", truncate(&digits, length))
}

/// Returns the name of the volume that contains a workspace. It is different from all names in
/// `used`.
pub fn workspace_volume_name(workspace: &str, used: &[String]) -> String {
    let mut name = hashed_name("ws", workspace, 5);
    let mut round = 0;
    while used.contains(&name) {
        let text = if round < ROUNDS_OF_TEKTON {
            format!("{name}$")
        } else {
            format!("{}${round}", used.len())
        };
        name = hashed_name("ws", &text, 5);
        round += 1;
    }
    name
}

/// Returns the name of the PersistentVolumeClaim that is created from the `volumeClaimTemplate` of
/// a workspace. `owner_uid` is the UID of the run that owns the claim.
pub fn claim_name(template: &PersistentVolumeClaim, workspace: &str, owner_uid: &str) -> String {
    let digest = hex::encode(Sha256::digest(format!("{workspace}{owner_uid}").as_bytes()));
    let base = match template.metadata.name.as_str() {
        "" => "pvc",
        name => name,
    };
    format!("{base}-{}", &digest[..10])
}

/// Returns the container name of a step: `step-<name>`, or `step-unnamed-<index>` if the step has
/// no name.
pub fn step_container(name: &str, index: usize) -> String {
    if name.is_empty() {
        format!("step-unnamed-{index}")
    } else {
        restrict_length(&format!("step-{name}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subdomains_are_validated() {
        let names = ["a", "maven-cache", "v1.2.cache", "0"];
        assert!(names.into_iter().all(is_subdomain));
        let long = "x".repeat(254);
        let not = ["", "-a", "a-", "a..b", ".", "..", "a/b", "A", "a_b", &long];
        assert!(!not.into_iter().any(is_subdomain));
    }

    #[test]
    fn parents_are_found_by_the_name_of_an_object() {
        let runs = ["a", "build-x7k2p", "cafe-cafe", &"long-".repeat(12)];
        let tasks = ["t", "compile-and-test", &"deploy-".repeat(5), &"x".repeat(60)];
        for (run, task, count) in runs
            .iter()
            .flat_map(|run| tasks.iter().flat_map(move |it| [(run, it, 1), (run, it, 120)]))
        {
            for task_run in task_run_names(run, task, count) {
                let pods = (0..3).map(|retry| pod_name(&task_run, retry));
                for name in pods.chain([task_run.clone()]) {
                    let (whole, beginning) = possible_parents(&name);
                    let is_found = whole.contains(run)
                        || beginning.is_some_and(|it| !it.is_empty() && run.starts_with(it));
                    assert!(is_found, "{name} of {run}");
                }
            }
        }
        assert_eq!(possible_parents("plain"), (vec![], None));
    }

    #[test]
    fn short_names_are_concatenated() {
        assert_eq!(child_name("asdf", "f"), "asdff");
        assert_eq!(pod_name("tr", 0), "tr-pod");
        assert_eq!(pod_name("tr", 2), "tr-pod-retry2");
    }

    #[test]
    fn long_names_contain_a_digest() {
        // The example in Tekton's documentation.
        assert_eq!(
            pod_name(
                "task-run-0123456789-0123456789-0123456789-0123456789-0123456789-0123456789",
                0
            ),
            "task-run-0123456789-01234560d38957287bb0283c59440df14069f59-pod"
        );
        let long = "a".repeat(63);
        assert_eq!(child_name(&long, "-deployment").len(), 63);
        assert_eq!(child_name(&long, &"b".repeat(63)).len(), 63);
    }

    #[test]
    fn names_of_several_matrix_runs_have_an_index() {
        assert_eq!(task_run_names("pr", "t", 1), ["pr-t"]);
        assert_eq!(task_run_names("pr", "t", 2), ["pr-t-0", "pr-t-1"]);
        assert!(task_run_names("pr", "t", 0).is_empty());
        let names = task_run_names("pr", &"x".repeat(63), 12);
        assert!(names.iter().all(|name| name.len() <= 63));
        assert!(names[11].ends_with("-11"));
    }

    #[test]
    fn names_of_volumes_and_claims_contain_a_hash() {
        assert_eq!(hashed_name("ws", "", 5), "ws-811c9");
        let first = workspace_volume_name("source", &[]);
        assert_eq!(first.len(), 8);
        assert_ne!(workspace_volume_name("source", std::slice::from_ref(&first)), first);
        let claim = claim_name(&PersistentVolumeClaim::default(), "ws", "uid");
        assert!(claim.starts_with("pvc-") && claim.len() == 14);
    }

    #[test]
    fn generated_names_depend_on_the_random_bits() {
        let name = generated_name("build-", 12_345_678_901);
        assert_eq!(name.len(), 11);
        assert_eq!(name, generated_name("build-", 12_345_678_901));
        assert!(generated_name(&"x".repeat(80), 7).len() == 63);
        assert_eq!(restrict_length("abc-"), "abc");
    }

    #[test]
    fn a_volume_name_that_is_its_own_hash_is_replaced() {
        let first = workspace_volume_name("w56576", &[]);
        assert_eq!(hashed_name("ws", &format!("{first}$"), 5), first);
        assert_ne!(workspace_volume_name("w533376", std::slice::from_ref(&first)), first);
    }
}
