//! Reads the Tasks and Pipelines that annotations of runs refer to. They can be files of this
//! repository, or remote documents.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use serde_json::Value;
use tenon_intake::as_code::{FetchedSource, FileProvider, ResolverRequest};
use tenon_process::exit::Failure;
use tenon_resolve::Reference;
use tenon_tekton::load::Source;

use crate::ProjectDirectory;
use crate::references::{self, FetchOptions};

/// Maximum total size in bytes of the files that annotations name. Many links can lead to one file.
const MAX_READ_BYTES: usize = 16 << 20;

/// Finds the Tasks and Pipelines that annotations of runs refer to.
pub struct LocalLibrary<'a> {
    /// The options for fetching remote documents, from the command line.
    pub resolvers: &'a FetchOptions,
    /// The state directory, which contains the cache of remote documents.
    pub state_dir: &'a Path,
    /// The top directory of the repository, to which paths in annotations are relative.
    pub root: &'a Path,
    /// The total size in bytes of the files that were read so far.
    pub read_bytes: Cell<usize>,
}

impl LocalLibrary<'_> {
    fn read(&self, path: &str) -> Result<Source, String> {
        if self.read_bytes.get() > MAX_READ_BYTES {
            let limit = MAX_READ_BYTES >> 20;
            return Err(format!("the files that annotations name exceed the limit of {limit} MiB"));
        }
        let file = self.root.join(path.trim_start_matches('/'));
        let text =
            ProjectDirectory::open_pinned(self.root).and_then(|project| project.read_text(&file));
        let text = text.map_err(|error| match error.kind() {
            ErrorKind::NotFound => format!("the file does not exist below {}", self.root.display()),
            _ => error.to_string(),
        })?;
        self.read_bytes.update(|bytes| bytes + text.len());
        Ok(Source { name: path.to_owned(), text: text.into() })
    }
}

impl FileProvider for LocalLibrary<'_> {
    type Error = Failure;

    fn file(&self, path: &str) -> FetchedSource {
        self.read(path).map_err(|why| (why, None))
    }

    fn remote(&self, questions: Vec<ResolverRequest>) -> Result<Vec<FetchedSource>, Failure> {
        let names: Vec<String> = questions.iter().map(|it| it.name.clone()).collect();
        let reference = |it: ResolverRequest| {
            let params = it.params.into_iter().map(|(name, text)| (name, text.into()));
            Reference::new(&it.resolver, params.collect::<BTreeMap<String, Value>>())
        };
        let asked = questions.into_iter().map(reference).collect();
        let answers = references::fetch_texts(self.resolvers, self.state_dir, asked)?;
        let text =
            |(name, answer): (String, tenon_resolve::Result<tenon_resolve::ResolvedObject>)| {
                answer
                    .map(|answer| Source { name, text: answer.text.into() })
                    .map_err(|error| (error.to_string(), error.help))
            };
        Ok(names.into_iter().zip(answers).map(text).collect())
    }
}
