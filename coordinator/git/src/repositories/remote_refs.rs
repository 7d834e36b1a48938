//! Asks the Git server of a repository for its branches and tags.

use std::collections::BTreeMap;

use tenon_fault::{Fault, Result, codes};
use tenon_forge::{Repository, parse_ref_name, to_full_ref};
use tenon_service::StepError;

use super::git_commands::{git_error, run_with_credentials};
use crate::GitService;

impl GitService {
    /// Returns the commit of a branch or tag, if it exists. `name` has the form that events use.
    pub(super) async fn read_ref(
        &self,
        repository: &Repository,
        name: &str,
    ) -> Result<Option<String>> {
        let full_name = to_full_ref(name);
        // The second pattern selects the commit of an annotated tag.
        let patterns = [&*full_name, &format!("{full_name}^{{}}")];
        Ok(self.read_refs(repository, &patterns).await?.remove(name))
    }

    /// Returns the commits of the branches and tags that match `patterns`, or of all. Their names have
    /// the form that events use.
    pub(super) async fn read_refs(
        &self,
        repository: &Repository,
        patterns: &[&str],
    ) -> Result<BTreeMap<String, String>> {
        let unavailable =
            |error: StepError| Fault::new(codes::UNAVAILABLE_REPOSITORY, error.to_string());
        let repository = &self.with_valid_token(repository).await.map_err(unavailable)?;
        let listed = self.list_refs(repository, &["--quiet", "--heads", "--tags"], patterns).await;
        Ok(parse_ls_remote(&listed.map_err(unavailable)?))
    }

    /// Returns the output of `git ls-remote`. The token of `repository` must be valid.
    pub(super) async fn list_refs(
        &self,
        repository: &Repository,
        options: &[&str],
        patterns: &[&str],
    ) -> Result<String, StepError> {
        let dir = self.checkout_dir();
        std::fs::create_dir_all(&dir).map_err(|error| StepError::Temporary(error.to_string()))?;
        let mut git = self.configure_git(repository).await?;
        let list = [&["ls-remote"], options, &["--", &repository.url], patterns].concat();
        let output = run_with_credentials(&mut git, repository, &dir, &list).await?;
        if output.too_much {
            let why = "the repository has too many branches and tags to compare them";
            return Err(StepError::Permanent(why.to_owned()));
        }
        if !output.status.success() {
            return Err(git_error(&git, &output));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

/// Parses the output of `git ls-remote`. An annotated tag has a second line, which contains its
/// commit.
pub fn parse_ls_remote(text: &str) -> BTreeMap<String, String> {
    let line = |line: &str| {
        let (id, name) = line.split_once('\t')?;
        let name = name.strip_suffix("^{}").unwrap_or(name);
        Some((parse_ref_name(name)?, id.to_owned()))
    };
    text.lines().filter_map(line).collect()
}
