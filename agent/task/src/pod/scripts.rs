//! The names and content of script files, in the format of Tekton.

use tenon_proto::agent::v1::AttemptId;

/// The characters that Kubernetes uses in the random parts of names.
const NAME_CHARACTERS: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";

/// Returns the contents of the script file for a step.
///
/// A script without a shebang gets a shell header that exits on the first error. As in Tekton,
/// whitespace before `#!` is allowed, although the kernel does not accept it.
pub fn text(script: &str) -> String {
    if script.trim().starts_with("#!") {
        script.to_owned()
    } else {
        format!("#!/bin/sh\nset -e\n{script}")
    }
}

/// Returns the name of the file for a step's script: `script-<index>-<5 letters>`, or
/// `sidecar-script-...` for sidecars. The letters are a hash of the attempt, so that a restarted
/// agent computes the same name.
pub fn file_name(attempt: &AttemptId, sidecar: bool, index: usize) -> String {
    let prefix = if sidecar { "sidecar-script" } else { "script" };
    let name = format!("{prefix}-{index}");
    // FNV-1a hash
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for byte in super::attempt_key(attempt).bytes().chain(name.bytes()) {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    }
    let mut letters = String::new();
    for _ in 0..5 {
        letters.push(char::from(NAME_CHARACTERS[(hash % 27) as usize]));
        hash /= 27;
    }
    format!("{name}-{letters}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_without_shebang_get_a_shell() {
        for (script, expected) in [
            ("echo\n", "#!/bin/sh\nset -e\necho\n"),
            ("#!/bin/bash\necho", "#!/bin/bash\necho"),
            ("\n  #!/bin/bash\n", "\n  #!/bin/bash\n"),
            ("\necho $$ $$$", "#!/bin/sh\nset -e\n\necho $$ $$$"),
        ] {
            assert_eq!(text(script), expected);
        }
    }

    #[test]
    fn script_names_are_stable_and_unique() {
        let attempt = AttemptId::default();
        let name = file_name(&attempt, false, 3);
        assert!(name.starts_with("script-3-") && name.len() == 14, "{name}");
        assert_eq!(name, file_name(&attempt, false, 3));
        assert_ne!(name[9..], file_name(&attempt, false, 4)[9..]);
        assert!(file_name(&attempt, true, 0).starts_with("sidecar-script-0-"));
    }
}
