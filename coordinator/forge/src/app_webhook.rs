//! The only webhook of a GitHub App, which receives the events of all of the App's repositories.
//!
//! Its URL is that of one repository or connection. When that one is removed, the cluster stores the
//! webhook on its own, so that the others still get their events.

use serde::{Deserialize, Serialize};

use crate::address::{is_same_server, to_web_url};
use crate::connection::Connection;
use crate::repository::Repository;
use crate::webhook::hash;

/// The settings that authenticate the events of an App. Only stored encrypted.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AppWebhook {
    /// The end of the webhook's URL, behind `/v1/hooks/`.
    pub path: String,
    pub secret: String,
    /// See [`Repository::has_restricted_secret`].
    pub has_restricted_secret: bool,
    /// Whether the owner of the webhook is known to have had a real key of the App.
    pub is_verified: bool,
    namespace: String,
    /// A URL on the App's server.
    url: String,
    app_id: String,
    key_hash: String,
    previous_key_hash: Option<String>,
}

impl AppWebhook {
    /// Returns the webhook at the URL of a repository, or `None` if it uses no App.
    pub fn of_repository(repository: &Repository) -> Option<AppWebhook> {
        let app = repository.app.as_ref()?;
        Some(AppWebhook {
            path: repository.name.clone(),
            secret: repository.secret.clone(),
            has_restricted_secret: repository.has_restricted_secret,
            is_verified: false,
            namespace: repository.namespace.clone(),
            url: repository.url.clone(),
            app_id: app.id.clone(),
            key_hash: hash(app.key.as_bytes()),
            previous_key_hash: repository.previous_app_key_hash.clone(),
        })
    }

    /// Returns the webhook at the URL of a connection, or `None` if it uses no App.
    pub fn of_connection(connection: &Connection) -> Option<AppWebhook> {
        Some(AppWebhook {
            path: AppWebhook::path_of_connection(&connection.name),
            secret: connection.secret.clone(),
            is_verified: true,
            namespace: String::new(),
            ..AppWebhook::of_repository(&connection.to_placeholder())?
        })
    }

    /// Returns the end of the URL of a connection's webhook.
    pub fn path_of_connection(name: &str) -> String {
        format!("connections/{name}")
    }

    /// Returns whether a repository uses the App of this webhook.
    pub fn serves(&self, repository: &Repository) -> bool {
        let Some(app) = repository.app.as_ref().filter(|app| app.id == self.app_id) else {
            return false;
        };
        // The ID of an App is not secret, so both sides must show that they have had its key.
        let key_hash = hash(app.key.as_bytes());
        let has_other_key = self.is_verified
            || self.previous_key_hash.as_ref() == Some(&key_hash)
            || repository.previous_app_key_hash.as_ref() == Some(&self.key_hash);
        let is_credible = is_same_server(&self.url, &repository.url)
            && (!repository.has_restricted_addresses || repository.namespace == self.namespace);
        key_hash == self.key_hash || has_other_key && is_credible
    }

    /// Returns whether the secret of this webhook may authenticate the events of a repository.
    ///
    /// A namespace's operator knows a restricted secret. It must not authenticate events for another
    /// namespace, or for a repository whose secret is not restricted.
    pub fn may_authenticate(&self, repository: &Repository) -> bool {
        !self.has_restricted_secret
            || repository.namespace == self.namespace && repository.has_restricted_secret
    }

    /// Selects the repository with this URL, or else with this ID, among those of the App.
    pub fn select<'a>(
        &self,
        all: &'a [Repository],
        url: &str,
        id: Option<u64>,
    ) -> Option<&'a Repository> {
        // If a repository's secret is restricted, its namespace's operator can forge its stored ID.
        // Such an ID is therefore ignored for events that arrive with an unrestricted secret.
        let has_id = |repository: &&Repository| {
            let is_credible = !repository.has_restricted_secret || self.has_restricted_secret;
            is_credible && id.is_some() && repository.forge_id == id
        };
        let served = |repository: &&Repository| self.serves(repository);
        let mut with_url = all.iter().filter(|repository| repository.has_page_url(url));
        with_url.find(served).or_else(|| all.iter().filter(has_id).find(served))
    }
}

impl Repository {
    /// Returns whether `url` is the address of the repository's web page.
    pub fn has_page_url(&self, url: &str) -> bool {
        to_web_url(&self.url).eq_ignore_ascii_case(&to_web_url(url))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::App;

    fn repository(name: &str, key: &str) -> Repository {
        Repository {
            name: name.to_owned(),
            namespace: name.to_owned(),
            url: format!("https://git.test/o/{name}"),
            app: Some(App { id: "1".to_owned(), key: key.to_owned() }),
            ..Repository::default()
        }
    }

    #[test]
    fn an_id_that_a_namespace_could_forge_attracts_no_events_of_the_cluster() {
        let hub = AppWebhook::of_repository(&repository("hub", "key")).unwrap();
        let all = [("web", 9, true), ("pay", 9, false), ("x", 8, true)].map(
            |(name, id, has_restricted_secret)| Repository {
                forge_id: Some(id),
                has_restricted_secret,
                ..repository(name, "key")
            },
        );
        let select = |name: &str, id| {
            let url = format!("https://git.test/o/{name}");
            hub.select(&all, &url, Some(id)).map(|found| found.name.as_str())
        };
        assert_eq!(select("renamed", 9), Some("pay"));
        assert_eq!(select("private", 8), None);
        assert_eq!(select("web", 7), Some("web"));
    }

    #[test]
    fn a_new_key_keeps_the_webhook_but_the_id_alone_does_not_get_it() {
        let previous_app_key_hash = Some(hash(b"old"));
        let hub = Repository { previous_app_key_hash, ..repository("hub", "new") };
        let webhook = AppWebhook::of_repository(&hub).unwrap();
        assert!(webhook.serves(&repository("app", "old")));
        assert!(AppWebhook::of_repository(&repository("app", "old")).unwrap().serves(&hub));
        assert!(!webhook.serves(&repository("app", "invented")));
        let of_namespace =
            Repository { has_restricted_addresses: true, ..repository("eve", "old") };
        assert!(!AppWebhook { is_verified: true, ..webhook }.serves(&of_namespace));
    }
}
