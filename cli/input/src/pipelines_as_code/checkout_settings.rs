//! The Git settings that decide what `git add` stores for the files of a checkout.

use std::path::Path;

use super::git_process::{git_command, read_text};

/// The keys that apply. None of them names a program.
const KEYS: &str = r"^core\.(filemode|autocrlf|eol|symlinks|excludesfile)$";

/// The effective settings of a checkout.
pub(super) struct CheckoutSettings {
    /// Arguments for Git that apply the settings.
    pub options: Vec<String>,
    /// Whether the permissions of a file decide if it is executable.
    pub has_file_modes: bool,
    converts_all_text: bool,
}

/// The line ends that a file has after a commit and a new clone on Linux.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LineEnds {
    #[default]
    Unchanged,
    Lf,
    CrLf,
}

impl CheckoutSettings {
    pub fn read(root: &Path) -> CheckoutSettings {
        let read = |args: &[&str]| read_text(git_command(root, args)).unwrap_or_default();
        let entries = read(&["config", "--null", "--get-regexp", KEYS]);
        let entries = entries.split_terminator('\0');
        let options = entries.flat_map(|entry| ["-c".to_owned(), entry.replacen('\n', "=", 1)]);
        let get = |key: &str| read(&["config", "--type=bool-or-str", "--get", key]);
        CheckoutSettings {
            options: options.collect(),
            has_file_modes: get("core.filemode") != "false",
            converts_all_text: !matches!(get("core.autocrlf").as_str(), "" | "false"),
        }
    }

    /// Applies Git's rules to a file's description from `git ls-files --eol`, such as
    /// `i/lf w/crlf attr/text=auto`.
    pub fn line_ends(&self, description: &str) -> LineEnds {
        let words: Vec<&str> = description.split_whitespace().collect();
        let has = |word: &str| words.contains(&word);
        let is_detected = has("attr/text=auto") || has("attr/") && self.converts_all_text;
        // Git does not convert a detected text whose committed version has CRLF.
        let is_excepted = has("w/-text") || has("i/crlf") || has("i/mixed");
        match has("attr/text") || is_detected && !is_excepted {
            true if has("eol=crlf") => LineEnds::CrLf,
            true => LineEnds::Lf,
            false => LineEnds::Unchanged,
        }
    }
}

impl LineEnds {
    pub fn convert(self, bytes: Vec<u8>) -> Vec<u8> {
        let end: &[u8] = match self {
            LineEnds::Unchanged => return bytes,
            LineEnds::Lf => b"\n",
            LineEnds::CrLf => b"\r\n",
        };
        let mut converted = Vec::with_capacity(bytes.len());
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            let text = line.strip_suffix(b"\r\n").or_else(|| line.strip_suffix(b"\n"));
            converted.extend(text.unwrap_or(line));
            converted.extend(text.map_or(&[][..], |_| end));
        }
        converted
    }
}
