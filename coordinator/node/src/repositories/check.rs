//! Checks for `tenon repos test`: whether the cluster can read a repository and report commit
//! statuses.

use tenon_fault::Result;
use tenon_forge::{
    CallOutcome, Repository, RepositoryApi, build_token_rights_call, find_missing_token_rights,
};
use tenon_intake::as_code;
use tenon_proto::control::v1::RepositoryCheck;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::Source;

use super::checkout::{Checkout, Revision};
use super::forge_requests::{read_outcome, send, with_token};
use super::secrets::SecretReference;
use super::selection::select_runs;
use crate::Handle;

fn check(what: &str, good: bool, message: impl Into<String>) -> RepositoryCheck {
    RepositoryCheck { what: what.to_owned(), good, message: message.into(), command: String::new() }
}

impl Handle {
    /// Checks whether the cluster has all the access to a Git repository that it needs. Returns the
    /// result of each check.
    pub async fn test_repository(&self, repository: &Repository) -> Result<Vec<RepositoryCheck>> {
        let mut checks = Vec::new();
        let client = self.create_forge_client(repository)?;
        let repository = &match with_token(&client, repository).await {
            Ok(repository) => repository,
            Err(error) => {
                checks.push(check("app", false, error.to_string()));
                return Ok(checks);
            }
        };
        match Checkout::fetch(self, repository, &Revision::named("HEAD"), None).await {
            Err(error) => checks.push(check("git", false, error.to_string())),
            Ok(checkout) => {
                let title = &checkout.title;
                checks.push(check("git", true, format!("the latest commit is \"{title}\"")));
                let files = checkout.read_pipeline_files().await;
                checks.push(match &files {
                    Err(error) => check("files", false, error.to_string()),
                    Ok(files) if files.is_empty() => check(
                        "files",
                        false,
                        "the default branch has no directory .tekton, which must contain the PipelineRuns",
                    ),
                    Ok(files) => {
                        let event = as_code::TriggerEvent::new(as_code::TriggerKind::Push, "main");
                        let selection = select_runs(files, &FeatureFlags::default(), &event, None);
                        let error = match selection {
                            Ok(selection) => selection.findings.into_iter().find(|finding| finding.failed).map(|finding| finding.why),
                            Err(error) => Some(error.to_string()),
                        };
                        match error {
                            Some(why) => check("files", false, why),
                            None => check("files", true, format!("{} files can be read", files.len())),
                        }
                    }
                });
                checks.extend(
                    self.check_secrets(repository, files.as_deref().unwrap_or_default()).await?,
                );
            }
        }
        checks.push(match repository.forge_api(None) {
            None => check("forge", true, "the type of the Git server is unknown, so it gets no commit statuses"),
            Some(api) if !api.has_token() => check(
                "forge",
                false,
                "commit statuses need an access token; add one with tenon repos add URL --token-file FILE",
            ),
            Some(api) => match send(&client, api.build_repository_call())
                .await
                .map(|answer| read_outcome(&answer))
            {
                Ok(CallOutcome::Done) => {
                    check("forge", true, format!("{} accepts the token", api.forge))
                }
                Ok(CallOutcome::Later(_)) => check("forge", false, "the forge cannot handle the request at the moment; try again later"),
                Ok(CallOutcome::Refused(why)) | Err(why) => check("forge", false, why),
            },
        });
        if let Some(api) = repository.forge_api(None).filter(RepositoryApi::has_token)
            && let Some(call) = build_token_rights_call(&api)
            && let Ok(answer) = send(&client, call).await
        {
            let missing = find_missing_token_rights(api.forge, answer.status, &answer.text());
            checks.push(match missing {
                None => check("comments", true, "the token can read the permissions of users"),
                Some(why) => {
                    let message = format!(
                        "{why}; otherwise, only users in OWNERS can start runs with comments or from forks"
                    );
                    check("comments", false, message)
                }
            });
        }
        Ok(checks)
    }

    /// Returns a failed check for each Secret or key that the files need but that is not stored.
    async fn check_secrets(
        &self,
        repository: &Repository,
        files: &[Source],
    ) -> Result<Vec<RepositoryCheck>> {
        let missing = self.find_missing_secrets(repository, files).await?;
        if missing.is_empty() && !files.is_empty() {
            return Ok(vec![check("secrets", true, "the files refer to no missing Secret")]);
        }
        let describe = |SecretReference { name, key, location }| {
            let key = key.as_deref();
            let subject = key.map_or(String::new(), |key| format!("the key {key} of "));
            let message = format!("{location} needs {subject}the Secret {name}");
            let key = key.unwrap_or("KEY");
            // The names come from the repository's files, and must not inject shell syntax.
            let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
            let command = match name.chars().chain(key.chars()).all(is_plain) {
                true => format!("tenon secrets set {name}:{key} --repository {}", repository.name),
                false => String::new(),
            };
            RepositoryCheck { command, ..check("secrets", false, message) }
        };
        Ok(missing.into_iter().map(describe).collect())
    }
}
