//! The repository that a webhook request is about.
//!
//! A valid signature does not identify it: one webhook can serve a whole organisation, and Gitea
//! copies the webhooks of a template with their secrets.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::address::{last_two_segments, path_of, to_web_url};
use crate::forge::Forge;
use crate::json::{number, text, value_at};
use crate::repository::Repository;

/// The maximum length in bytes of a repository's new name, which is stored.
const MAX_NAME_BYTES: usize = 512;

/// The repository that the body of a webhook request names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventRepository {
    /// The full name, such as `acme/app`.
    pub name: String,
    /// The forge's permanent ID of the repository, if it is a number.
    pub id: Option<u64>,
    /// The path of the project's web page, for GitLab only. GitLab has nested groups, so whole
    /// paths must be compared.
    gitlab_path: Option<String>,
}

impl EventRepository {
    /// Returns `None` if the body names no repository.
    pub(crate) fn parse(forge: Forge, body: &Value) -> Option<EventRepository> {
        let places =
            ["repository", "pullrequest.destination.repository", "pullRequest.toRef.repository"];
        let places = if forge == Forge::GitLab { &["project"] } else { &places[..] };
        let found = places.iter().find_map(|place| value_at(body, place))?;
        let name = match forge {
            Forge::GitHub | Forge::Gitea => last_two_segments(&text(found, "html_url")).to_owned(),
            Forge::Bitbucket => last_two_segments(&text(found, "links.html.href")).to_owned(),
            Forge::BitbucketServer => {
                format!("{}/{}", text(found, "project.key"), text(found, "slug"))
            }
            Forge::GitLab => match text(found, "path_with_namespace") {
                path if path.is_empty() => path_of(&text(found, "web_url")).to_owned(),
                path => path,
            },
            Forge::Git => return None,
        };
        let gitlab_path =
            (forge == Forge::GitLab).then(|| path_of(&text(found, "web_url")).to_lowercase());
        let id = number(found, "id");
        (!name.trim_matches('/').is_empty()).then_some(EventRepository { name, id, gitlab_path })
    }

    /// Returns whether this is the stored repository. The host is ignored, because a server can have
    /// several names. The ID recognises a repository that was renamed.
    pub fn matches(&self, stored: &Repository) -> bool {
        // Anybody in an organisation may create a repository with the name of a deleted member.
        if stored.membership.is_some()
            && let Some((id, known)) = self.id.zip(stored.forge_id)
        {
            return id == known;
        }
        self.has_name_of(stored) || (self.id.is_some() && self.id == stored.forge_id)
    }

    /// Returns the name in the event if it shows that the stored repository was renamed.
    pub fn new_name_of(&self, stored: &Repository) -> Option<String> {
        let is_renamed = self.matches(stored) && !self.has_name_of(stored);
        (is_renamed && self.name.len() <= MAX_NAME_BYTES).then(|| self.name.to_lowercase())
    }

    fn has_name_of(&self, stored: &Repository) -> bool {
        let url = to_web_url(&stored.url).to_lowercase();
        let url = url.trim_end_matches('/').trim_end_matches(".git");
        let name = self.name.to_lowercase();
        match &self.gitlab_path {
            // The path of a mirror need not contain the owner.
            _ if url.starts_with("file://") || url.starts_with('/') => {
                url.rsplit('/').next() == name.rsplit('/').next()
                    && stored.forge_id.is_none_or(|known| self.id.is_none_or(|id| id == known))
            }
            Some(page) => [&*name, page].contains(&path_of(url)),
            None => url.ends_with(&format!("/{name}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_events_of_each_forge_match_only_their_own_repository() {
        let page = |owner: &str| format!("https://public.test/git/{owner}/App");
        let bodies = |owner: &str| {
            let cloud = json!({"links": {"html": {"href": page(owner)}}});
            let center = json!({"slug": "app", "project": {"key": owner.to_uppercase()}});
            [
                (Forge::GitHub, json!({"repository": {"html_url": page(owner)}})),
                (Forge::Gitea, json!({"repository": {"html_url": page(owner)}})),
                (
                    Forge::GitLab,
                    json!({"project": {"path_with_namespace": format!("{owner}/app")}}),
                ),
                (Forge::Bitbucket, json!({"repository": cloud})),
                (Forge::BitbucketServer, json!({"repository": center})),
                (Forge::BitbucketServer, json!({"pullRequest": {"toRef": {"repository": center}}})),
            ]
        };
        for url in ["http://internal:3000/acme/app.git", "git@host:acme/app", "ssh://h:7/acme/app"]
        {
            let stored = Repository { url: url.to_owned(), ..Repository::default() };
            for owner in ["acme", "me", "eve"] {
                for (forge, body) in bodies(owner) {
                    let found = EventRepository::parse(forge, &body).unwrap();
                    assert_eq!(found.matches(&stored), owner == "acme", "{url} {body}");
                }
            }
        }
    }

    #[test]
    fn a_gitlab_project_is_not_one_of_a_subgroup() {
        let project =
            json!({"path_with_namespace": "acme/app", "web_url": "https://host/lab/acme/app"});
        let event = EventRepository::parse(Forge::GitLab, &json!({"project": project})).unwrap();
        for (url, expected) in [
            ("https://host/lab/acme/app.git", true),
            ("git@host:acme/app.git", true),
            ("https://host/lab/acme/acme/app", false),
            ("git@host:acme/acme/app.git", false),
        ] {
            let stored = Repository { url: url.to_owned(), ..Repository::default() };
            assert_eq!(event.matches(&stored), expected, "{url}");
        }
    }

    #[test]
    fn the_id_recognises_a_renamed_repository_and_the_origin_of_a_mirror() {
        let event =
            EventRepository { name: "acme/shop".to_owned(), id: Some(7), gitlab_path: None };
        for (url, forge_id, expected) in [
            ("https://host/acme/app", Some(7), true),
            ("https://host/acme/app", Some(8), false),
            ("https://host/acme/app", None, false),
            ("file:///srv/shop.git", None, true),
            ("file:///srv/shop.git", Some(8), false),
            ("file:///srv/app.git", None, false),
        ] {
            let stored = Repository { url: url.to_owned(), forge_id, ..Repository::default() };
            assert_eq!(event.matches(&stored), expected, "{url} {forge_id:?}");
        }
    }
}
