//! The name of a repository's run, such as `shop/ci #4`.
//!
//! A shell treats ` #4` as a comment, so suggested commands contain the name without the space.

use std::fmt;

use crate::control::v1::Run;

/// The repository, pipeline and number that identify a run within its namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunName {
    /// The namespace, if a user has written one before the repository.
    pub namespace: Option<String>,
    /// The name of the repository in the cluster.
    pub repository: String,
    /// The name that all runs of the pipeline share.
    pub pipeline: String,
    /// The number of the run among the runs of its pipeline.
    pub number: u64,
}

impl RunName {
    /// Returns the name of a run, or `None` if it has no repository or no number.
    pub fn of(run: &Run) -> Option<RunName> {
        let number = run.number.filter(|_| !run.repository.is_empty())?;
        let (repository, pipeline) = (run.repository.clone(), run.pipeline_name.clone());
        Some(RunName { namespace: None, repository, pipeline, number })
    }

    /// Parses `[NAMESPACE/]REPOSITORY/PIPELINE#NUMBER`. Spaces before `#` are ignored.
    pub fn parse(text: &str) -> Option<RunName> {
        let (path, digits) = text.trim().rsplit_once('#')?;
        let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
        let number = digits.parse().ok().filter(|_| is_number)?;
        let parts: Vec<&str> = path.trim_end().splitn(4, '/').collect();
        if parts.iter().any(|part| part.is_empty() || part.contains(char::is_whitespace)) {
            return None;
        }
        let (namespace, repository, pipeline) = match parts[..] {
            [repository, pipeline] => (None, repository, pipeline),
            [namespace, repository, pipeline] => (Some(namespace.to_owned()), repository, pipeline),
            _ => return None,
        };
        let (repository, pipeline) = (repository.to_owned(), pipeline.to_owned());
        Some(RunName { namespace, repository, pipeline, number })
    }

    /// Returns whether a run has this name.
    pub fn matches(&self, run: &Run) -> bool {
        run.number == Some(self.number)
            && run.repository == self.repository
            && run.pipeline_name == self.pipeline
            && self.namespace.as_ref().is_none_or(|namespace| *namespace == run.namespace)
    }

    /// Returns the name in a form that needs no quotes in a shell, such as `shop/ci#4`.
    pub fn argument(&self) -> String {
        self.to_string().replace(" #", "#")
    }
}

impl fmt::Display for RunName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(namespace) = &self.namespace {
            write!(f, "{namespace}/")?;
        }
        write!(f, "{}/{} #{}", self.repository, self.pipeline, self.number)
    }
}

impl Run {
    /// Returns `display_name`, or `name` if it is empty.
    pub fn shown_name(&self) -> &str {
        if self.display_name.is_empty() { &self.name } else { &self.display_name }
    }

    /// Returns a text that identifies the run in a message: a name such as `shop/ci #4`, or the ID.
    pub fn name_or_id(&self) -> &str {
        if RunName::parse(&self.display_name).is_some() { &self.display_name } else { &self.id }
    }

    /// Returns the argument that selects the run in a suggested command: a name such as `shop/ci#4`,
    /// or the ID.
    pub fn argument(&self) -> String {
        run_argument(&self.display_name, &self.id)
    }
}

/// Like [`Run::argument`], for a run of which only the display name and the ID are known.
pub fn run_argument(display_name: &str, id: &str) -> String {
    // The author of a pull request chooses the name of the pipeline, and people paste these commands.
    let is_plain = |text: &String| {
        text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/#-._".contains(&byte))
    };
    let name = RunName::parse(display_name).map(|name| name.argument());
    name.filter(is_plain).unwrap_or_else(|| id.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run() -> Run {
        Run {
            namespace: "web".into(),
            repository: "shop".into(),
            pipeline_name: "ci".into(),
            number: Some(4),
            ..Run::default()
        }
    }

    #[test]
    fn a_name_selects_one_run_with_or_without_the_space() {
        let matches = |text| RunName::parse(text).unwrap().matches(&run());
        assert!(["shop/ci #4", "shop/ci#4", "web/shop/ci#4"].into_iter().all(matches));
        assert!(!["shop/ci#40", "shop/c#4", "blog/ci#4", "api/shop/ci#4"].into_iter().any(matches));
        for text in ["shop/ci", "shop/ci#", "ci#4", "/ci#4", "shop/ci#+4", "a/b/c/d#4", "a b/c#4"] {
            assert_eq!(RunName::parse(text), None, "{text}");
        }
    }

    #[test]
    fn only_the_numbered_run_of_a_repository_has_a_name() {
        assert_eq!(RunName::of(&run()).unwrap().to_string(), "shop/ci #4");
        assert_eq!(RunName::of(&Run { number: None, ..run() }), None);
        assert_eq!(RunName::of(&Run { repository: String::new(), ..run() }), None);
    }

    #[test]
    fn an_argument_never_needs_quotes() {
        assert_eq!(run_argument("shop/ci #4", "01J9"), "shop/ci#4");
        assert_eq!(run_argument("build-x7k2p", "01J9"), "01J9");
        assert_eq!(run_argument("shop/$(id) #4", "01J9"), "01J9");
    }
}
