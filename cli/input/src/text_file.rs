//! Reads text files in all encodings that editors and shells commonly use, and expands `~` in
//! paths.

use std::io::{self, Read};
use std::path::Path;

use tenon_tekton::load::Source;

/// The maximum size in bytes of a file that an option names, except for pipeline files.
pub(super) const MAX_INPUT_BYTES: u64 = 32 << 20;

/// Replaces `~` at the beginning of a path with the home directory. This is needed because the
/// shell does not do it in quotes and after `=`. This happens even if a directory named `~` exists,
/// because a cloned repository can contain one.
pub fn expand_home(path: &str) -> String {
    let home = std::env::var("HOME").unwrap_or_default();
    let below =
        path.strip_prefix('~').filter(|rest| rest.is_empty() || rest.starts_with(['/', ':']));
    match below.filter(|_| !home.is_empty()) {
        Some(below) => home + below,
        None => path.to_owned(),
    }
}

/// Returns the prefix that a found path needs as an argument, so that it is neither an option nor a
/// path in the home directory.
pub fn literal_prefix(path: &Path) -> &'static str {
    if path.to_string_lossy().starts_with(['~', '-']) { "./" } else { "" }
}

/// Reads a text file, or stdin if the path is `-`. The text can be in UTF-8, or in UTF-16 with a
/// byte order mark. This mark is removed.
pub fn read_text(path: &Path) -> io::Result<String> {
    let is_stdin = path.as_os_str() == "-";
    decode_file(&if is_stdin {
        read_limited(io::stdin(), MAX_INPUT_BYTES)?
    } else {
        read_limited(crate::open_selected(path)?, MAX_INPUT_BYTES)?
    })
}

/// Reads all bytes. Fails with [`io::ErrorKind::FileTooLarge`] if there are more than `max_bytes`,
/// which must be a whole number of MiB.
pub fn read_limited(input: impl Read, max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(max_bytes + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max_bytes {
        let message = format!("it is larger than {} MiB", max_bytes >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(bytes)
}

/// Converts the content of a text file to text, or fails with a suggestion.
pub(super) fn decode_file(bytes: &[u8]) -> io::Result<String> {
    decode_text(bytes).ok_or_else(|| {
        io::Error::new(io::ErrorKind::InvalidData, "this is not a text file; save it as UTF-8")
    })
}

/// Converts bytes to text like those of a pipeline file. Returns `None` if they have an unsupported
/// encoding or are not a text.
pub fn decode_text(bytes: &[u8]) -> Option<String> {
    Some(Source::from_bytes("", bytes).ok()?.text.to_string())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn text_files_are_read_in_all_common_encodings() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let wide: Vec<u8> = "\u{feff}a = 1\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [b"a = 1\r\n".to_vec(), b"\xef\xbb\xbfa = 1\r\n".to_vec(), wide] {
            fs::write(file.path(), bytes).unwrap();
            assert_eq!(read_text(file.path()).unwrap(), "a = 1\r\n");
        }
        fs::write(file.path(), b"a = \xe4").unwrap();
        assert!(read_text(file.path()).unwrap_err().to_string().contains("save it as UTF-8"));
    }

    #[test]
    fn a_tilde_is_replaced_with_the_home_directory() {
        let home_dir = std::env::var("HOME").expect("this test needs HOME");
        assert_eq!(expand_home("~/ci"), format!("{home_dir}/ci"));
        assert_eq!(expand_home("~"), home_dir);
        assert_eq!(expand_home("~:copy"), format!("{home_dir}:copy"));
        for plain in [".", "~other/ci", "a~/b", "/x"] {
            assert_eq!(expand_home(plain), plain);
        }
    }
}
