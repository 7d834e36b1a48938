//! Reads the result files after the command has ended, and checks their total size. They must fit
//! into the termination message that Tekton would write.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use tenon_confined::ConfinedDir;
use tenon_entrypoint::Spec;

use super::artifacts::FILE_NAME;
use crate::sys;

/// The default size limit for reading results, in bytes. It applies if the step has no limit of its
/// own. The record file cannot store more.
const MAX_READ_SIZE: usize = 4 << 20;

/// Tekton's type codes for the entries of a termination message, which holds a step's results.
const TYPE_TASK_RESULT: u8 = 1;
const TYPE_INTERNAL: u8 = 3;
const TYPE_STEP_RESULT: u8 = 4;
const TYPE_STEP_ARTIFACTS: u8 = 5;
const TYPE_TASK_ARTIFACTS: u8 = 6;

/// The results that the command of a step has written to files.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Results {
    pub task: Vec<(String, String)>,
    pub step: Vec<(String, String)>,
    /// The content of the files in which the step and the TaskRun describe their artifacts. Empty
    /// if a file does not exist.
    pub step_artifacts: String,
    pub task_artifacts: String,
}

/// An error from reading the results of a step. The step then fails with exit code 1.
#[derive(Debug, PartialEq, Eq)]
pub enum ResultsError {
    /// The results are larger than the limit, which is given in bytes.
    TooLarge(u32),
    /// The file of a result exists, but cannot be read.
    Unreadable(String),
}

impl ResultsError {
    /// Returns the error message for the user, which is the same as in Tekton.
    pub fn message(&self) -> String {
        match self {
            Self::TooLarge(limit) => format!(
                "Termination message is above max allowed size {limit}, caused by large task result."
            ),
            Self::Unreadable(what) => format!("Error executing command: {what}"),
        }
    }
}

impl Results {
    /// Reads the result files that the command wrote for the results declared in `spec`. On error,
    /// also returns the results read so far.
    ///
    /// `internal` holds Tekton's own entries, which count towards the size limit.
    pub fn read(spec: &Spec, internal: &[(&str, &str)]) -> (Self, Option<ResultsError>) {
        let mut results = Self::default();
        let mut message = MessageSize {
            max_result_size: spec.max_result_size,
            ..MessageSize::new(spec.max_message_size)
        };
        match read_all(
            spec,
            spec.results_dir.as_ref(),
            &spec.results,
            TYPE_TASK_RESULT,
            &mut message,
        ) {
            Ok(task) => results.task = task,
            Err(failure) => return (results, Some(failure)),
        }
        let metadata_dir = spec.metadata_dir.as_deref().unwrap_or_default();
        let step_dir = Path::new(metadata_dir).join("results");
        match read_all(spec, &step_dir, &spec.step_results, TYPE_STEP_RESULT, &mut message) {
            Ok(step) => results.step = step,
            Err(failure) => return (results, Some(failure)),
        }
        let mut artifacts = |directory: &Path, kind| {
            let found =
                read_all(spec, directory, &[FILE_NAME.to_owned()], kind, &mut message)?.pop();
            Ok(found.map(|(_, text)| text).unwrap_or_default())
        };
        match artifacts(&Path::new(metadata_dir).join("artifacts"), TYPE_STEP_ARTIFACTS) {
            Ok(text) => results.step_artifacts = text,
            Err(failure) => return (results, Some(failure)),
        }
        match artifacts(spec.artifacts_dir.as_ref(), TYPE_TASK_ARTIFACTS) {
            Ok(text) => results.task_artifacts = text,
            Err(failure) => return (results, Some(failure)),
        }
        for (key, value) in internal {
            message.add(key, value, TYPE_INTERNAL);
        }
        let failure = message.check().err();
        (results, failure)
    }
}

fn read_all(
    spec: &Spec,
    directory: &Path,
    names: &[String],
    kind: u8,
    message: &mut MessageSize,
) -> Result<Vec<(String, String)>, ResultsError> {
    let mut results = Vec::new();
    for name in names.iter().filter(|name| !name.is_empty()) {
        let path = directory.join(name);
        let file = if spec.is_native { open_confined(directory, name) } else { File::open(&path) };
        let Some(contents) = read(file, message.result_limit()).map_err(|e| {
            ResultsError::Unreadable(format!(
                "read {}: {}",
                path.display(),
                sys::describe_error(&e)
            ))
        })?
        else {
            continue;
        };
        message.add(name, &contents, kind);
        results.push((name.clone(), contents));
    }
    message.check()?;
    Ok(results)
}

/// Opens a result. A link out of `directory` counts as missing, so that the value of the step that
/// has created the link stays valid.
fn open_confined(directory: &Path, name: &str) -> io::Result<File> {
    ConfinedDir::open(directory)?.open_file(name).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidInput => io::ErrorKind::NotFound.into(),
        _ => error,
    })
}

/// Reads a file as text. Returns at most one byte more than `limit`, which is enough to detect that
/// the file is too long. Returns `None` if the file does not exist.
fn read(file: io::Result<File>, limit: usize) -> io::Result<Option<String>> {
    let file = match file {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut bytes = Vec::new();
    file.take(limit as u64 + 1).read_to_end(&mut bytes)?;
    Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
}

/// Calculates how large Tekton's termination message with the results would be.
struct MessageSize {
    length: usize,
    max: u32,
    /// The size limit for reading a single result, in bytes. 0 means no limit.
    max_result_size: u32,
}

impl MessageSize {
    fn new(max: u32) -> Self {
        Self { length: 1, max, max_result_size: 0 }
    }

    fn limit(&self) -> usize {
        if self.max == 0 { MAX_READ_SIZE } else { self.max as usize }
    }

    fn result_limit(&self) -> usize {
        match self.max_result_size {
            0 => self.limit(),
            max_result_size => self.limit().min(max_result_size as usize),
        }
    }

    fn add(&mut self, key: &str, value: &str, kind: u8) {
        debug_assert!(kind < 10, "one digit");
        // An entry has the form {"key":K,"value":V,"type":T}, followed by a comma or the closing
        // bracket.
        self.length += r#"{"key":"","value":"","type":0},"#.len()
            + escaped_length(key)
            + escaped_length(value);
    }

    fn check(&self) -> Result<(), ResultsError> {
        if self.length > self.limit() {
            let shown = u32::try_from(self.limit()).unwrap_or(u32::MAX);
            return Err(ResultsError::TooLarge(shown));
        }
        Ok(())
    }
}

/// Returns the length of `text` when JSON-encoded by Go, which also escapes HTML special
/// characters.
fn escaped_length(text: &str) -> usize {
    text.chars()
        .map(|letter| match letter {
            '"' | '\\' | '\n' | '\r' | '\t' | '\u{8}' | '\u{c}' => 2,
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => 6,
            letter if letter < ' ' => 6,
            letter => letter.len_utf8(),
        })
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(directory: &Path, max_message_size: u32) -> Spec {
        Spec {
            results_dir: directory.to_str().unwrap().into(),
            results: vec!["a".into(), "absent".into()],
            metadata_dir: Some(directory.to_str().unwrap().into()),
            step_results: vec!["s".into()],
            max_message_size,
            ..Spec::default()
        }
    }

    #[test]
    fn results_are_unchanged_and_missing_ones_are_omitted() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("a"), "hi\n").unwrap();
        std::fs::create_dir(directory.path().join("results")).unwrap();
        std::fs::write(directory.path().join("results/s"), "5").unwrap();
        let (results, failure) = Results::read(&spec(directory.path(), 4096), &[]);
        assert_eq!(results.task, [("a".to_owned(), "hi\n".to_owned())]);
        assert_eq!(results.step, [("s".to_owned(), "5".to_owned())]);
        assert_eq!(failure, None);
    }

    #[test]
    fn the_limit_applies_to_the_encoded_message() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("a");
        // [{"key":"a","value":"…","type":1}] has 33 bytes without the value.
        let fits = 200 - 33;
        for (contents, too_large) in [
            ("x".repeat(fits), false),
            ("x".repeat(fits + 1), true),
            ("\"".repeat(fits / 2 + 1), true),
            ("<".repeat(fits / 6), false),
            ("<".repeat(fits / 6 + 1), true),
        ] {
            std::fs::write(&file, &contents).unwrap();
            let (results, failure) = Results::read(&spec(directory.path(), 200), &[]);
            assert_eq!(failure.is_some(), too_large, "{} bytes", contents.len());
            assert_eq!(results.task.is_empty(), too_large);
        }
        assert_eq!(
            ResultsError::TooLarge(4096).message(),
            "Termination message is above max allowed size 4096, caused by large task result."
        );
    }

    #[test]
    fn an_unreadable_result_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join("a")).unwrap();
        let (_, failure) = Results::read(&spec(directory.path(), 4096), &[]);
        assert!(failure.unwrap().message().ends_with("a: is a directory"));
    }

    #[test]
    fn large_results_are_not_read_completely() {
        let directory = tempfile::tempdir().unwrap();
        File::create(directory.path().join("a")).unwrap().set_len(1 << 40).unwrap();
        let (_, failure) = Results::read(&spec(directory.path(), 4096), &[]);
        assert_eq!(failure, Some(ResultsError::TooLarge(4096)));
    }
}
