//! Gives the resolver `git` access to the repositories that a connection shares with its runs.
//!
//! The access follows from the verified origin of a run, and forks never get it. The token is only
//! sent to the URLs of shared repositories, and is not stored with the run.

use tenon_engine::RunId;
use tenon_forge::to_web_url;
use tenon_resolve::Reference;
use tenon_service::references::{SharedAccess, url_without_token};
use tenon_service::{ReadState as _, StepError, blocking};
use tenon_webclient::Url;

use crate::GitService;

fn is_shared(urls: &[String], reference: &Reference) -> bool {
    let url = url_without_token(reference).map(to_web_url);
    url.is_some_and(|url| urls.iter().any(|shared| shared.eq_ignore_ascii_case(&url)))
}

impl GitService {
    /// Returns a run's access to shared repositories, or `None` if it may use it for no reference.
    pub(crate) async fn find_shared_access(
        &self,
        run: RunId,
        references: &[&Reference],
    ) -> Result<Option<SharedAccess>, StepError> {
        if !references.iter().any(|reference| url_without_token(reference).is_some()) {
            return Ok(None);
        }
        let handle = self.clone();
        let origin = blocking(move || handle.state()?.run_origin(run)).await?;
        if !origin.has_repository() || origin.from_fork {
            return Ok(None);
        }
        let Some(repository) = self.find_repository_of(&origin).await? else { return Ok(None) };
        let Some(connection) = self.read_connection_of(&repository).await? else { return Ok(None) };
        let urls =
            repository.shared.iter().map(|path| to_web_url(&connection.repository_url(path)));
        let urls: Vec<String> = urls.collect();
        let shared = references.iter().filter(|reference| is_shared(&urls, reference));
        let urls: Vec<String> = shared
            .filter_map(|reference| url_without_token(reference))
            .map(str::to_owned)
            .collect();
        if urls.is_empty() {
            return Ok(None);
        }
        let host = Url::parse(&connection.url).ok().and_then(|url| {
            format!("{}:{}", url.host_str()?, url.port_or_known_default()?).parse().ok()
        });
        let token = self.with_token_for_sharing(&repository).await?.token.clone();
        Ok(token.map(|token| SharedAccess { urls, token, host }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_urls_of_shared_repositories_get_the_token() {
        let urls = ["https://git.test/acme/tasks".to_owned()];
        for (url, expected) in [
            ("https://git.test/acme/tasks", true),
            ("https://git.test/Acme/tasks.git/", true),
            ("https://git.test/acme/tasks/../secret", false),
            ("https://git.test/acme/tasks-private", false),
            ("http://git.test/acme/tasks", false),
            ("https://git.test@other.test/acme/tasks", false),
            ("git@git.test:acme/tasks.git", false),
        ] {
            let reference = Reference::new("git", [("url".to_owned(), url.into())]);
            assert_eq!(is_shared(&urls, &reference), expected, "{url}");
        }
    }
}
