//! Selects runs by their repository, branch, commit and author, and by search words.

use tenon_engine::origin::SENDER_LABEL;
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::{ListRunsRequest, Run};
use tenon_proto::run_name::RunName;

/// The maximum length of a search text, in characters.
const MAX_SEARCH_CHARS: usize = 300;

/// The conditions of a request that refer to the Git origin of a run, and its search words. Empty
/// conditions match all runs.
#[derive(Clone, Debug)]
pub(crate) struct RunSearch {
    repository: String,
    pipeline_name: String,
    branch: String,
    pull_request: Option<u64>,
    /// The beginning of the commit ID, in lower case.
    commit: String,
    /// A part of the author's name, in lower case.
    author: String,
    /// The search words, in lower case.
    words: Vec<String>,
    /// The search text, if it has the form of a run's name.
    name: Option<RunName>,
}

impl RunSearch {
    /// Reads and validates the conditions of a request.
    pub(crate) fn new(request: &ListRunsRequest) -> Result<RunSearch> {
        if !request.commit.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            let message = format!("{:?} is not a commit ID", request.commit);
            return Err(Fault::new(codes::INVALID_COMMIT, message)
                .hint("use the commit ID or its first characters, for example 3f2a1bc")
                .field("commit"));
        }
        if request.search.chars().count() > MAX_SEARCH_CHARS {
            let message = format!("the search text is longer than {MAX_SEARCH_CHARS} characters");
            return Err(Fault::new(codes::INVALID_SEARCH, message)
                .hint("search for fewer words")
                .field("search"));
        }
        let branch = request.branch.strip_prefix("refs/heads/").unwrap_or(&request.branch);
        Ok(RunSearch {
            repository: request.repository.clone(),
            pipeline_name: request.pipeline_name.clone(),
            branch: branch.to_owned(),
            pull_request: request.pull_request,
            commit: request.commit.to_lowercase(),
            author: request.author.to_lowercase(),
            words: request.search.split_whitespace().map(str::to_lowercase).collect(),
            name: RunName::parse(&request.search),
        })
    }

    /// Returns whether a run meets all conditions.
    pub(crate) fn matches(&self, run: &Run) -> bool {
        (self.repository.is_empty() || self.repository == run.repository)
            && (self.pipeline_name.is_empty() || self.pipeline_name == run.pipeline_name)
            && self.matches_branch(run)
            && self.pull_request.is_none_or(|number| run.pull_request == Some(number))
            && run.commit.starts_with(&self.commit)
            && (self.author.is_empty() || has_author(run, &self.author))
            && (self.name.as_ref().is_some_and(|name| name.matches(run))
                || self.words.iter().all(|word| has_word(run, word)))
    }

    fn matches_branch(&self, run: &Run) -> bool {
        let tag = run.branch.strip_prefix("refs/tags/");
        self.branch.is_empty() || self.branch == run.branch || tag == Some(&self.branch)
    }
}

/// Returns whether the name of the commit's author, or the login name of the user who triggered the
/// run, contains `part`.
fn has_author(run: &Run, part: &str) -> bool {
    // A run without a repository can have any value in this label.
    let sender = run.labels.get(SENDER_LABEL).filter(|_| !run.repository.is_empty());
    contains_ignoring_case(&run.author, part)
        || sender.is_some_and(|login| contains_ignoring_case(login, part))
}

/// Returns whether a search word occurs in a run. A word such as `#7` also matches the number of a
/// pull request.
fn has_word(run: &Run, word: &str) -> bool {
    let texts = [
        &run.name,
        &run.namespace,
        &run.pipeline,
        &run.repository,
        &run.branch,
        &run.title,
        &run.commit_title,
    ];
    let schedule = run.origin.as_ref().filter(|origin| origin.kind == "schedule");
    let number = word.strip_prefix('#').and_then(|number| number.parse().ok());
    texts.into_iter().any(|text| contains_ignoring_case(text, word))
        || has_author(run, word)
        || schedule.is_some_and(|origin| contains_ignoring_case(&origin.name, word))
        || run.commit.starts_with(word)
        || number.is_some_and(|number| run.pull_request == Some(number))
}

/// Returns whether `text` contains `part`, which must be in lower case and not empty.
fn contains_ignoring_case(text: &str, part: &str) -> bool {
    match text.is_ascii() {
        // A search reads every stored run, so the common case must not allocate memory.
        true => {
            text.as_bytes().windows(part.len()).any(|it| it.eq_ignore_ascii_case(part.as_bytes()))
        }
        false => text.to_lowercase().contains(part),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finds(change: impl FnOnce(&mut ListRunsRequest)) -> Result<bool> {
        let run = Run {
            name: "build-x7k2p".to_owned(),
            repository: "shop".to_owned(),
            branch: "fix/cart".to_owned(),
            pull_request: Some(7),
            commit: "3f2a1bc9".to_owned(),
            author: "Émile Durand".to_owned(),
            title: "Repair the cart".to_owned(),
            commit_title: "Round prices".to_owned(),
            labels: [(SENDER_LABEL.to_owned(), "octocat".to_owned())].into(),
            ..Run::default()
        };
        let mut request = ListRunsRequest::default();
        change(&mut request);
        Ok(RunSearch::new(&request)?.matches(&run))
    }

    #[test]
    fn a_search_finds_runs_that_contain_all_words_in_any_field() {
        let search = |text: &str| finds(|it| it.search = text.into()).unwrap();
        for text in [" ", "SHOP build", "fix/", "3F2A", "émile", "octocat", "#7", "prices repair"]
        {
            assert!(search(text), "{text}");
        }
        for text in ["shop deploy", "1bc9", "#70", "#"] {
            assert!(!search(text), "{text}");
        }
    }

    #[test]
    fn repository_and_branch_must_match_exactly() {
        assert!(finds(|it| it.repository = "shop".into()).unwrap());
        assert!(!finds(|it| it.repository = "sho".into()).unwrap());
        assert!(finds(|it| it.branch = "refs/heads/fix/cart".into()).unwrap());
        assert!(!finds(|it| it.branch = "fix-cart".into()).unwrap());
        assert!(!finds(|it| it.pull_request = Some(8)).unwrap());
    }

    #[test]
    fn an_invalid_commit_id_and_a_long_search_text_are_rejected() {
        assert_eq!(finds(|it| it.commit = "HEAD".into()).unwrap_err().code(), "invalid/commit");
        assert_eq!(finds(|it| it.search = "a ".repeat(200)).unwrap_err().code(), "invalid/search");
    }
}
