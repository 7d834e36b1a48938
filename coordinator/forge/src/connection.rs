//! A connection: one credential and one webhook for the repositories of an organisation.
//!
//! A repository of a connection is a *member*. It is stored without credentials, and gets them and
//! its address from [`Connection::complete`] whenever it is read. Changing the connection therefore
//! changes all members at once.

mod api;
mod state;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::api::{ListedRepository, OrganisationApi};
pub use self::state::{Activity, ConnectionState};
use crate::address::{is_same_server, to_web_url};
use crate::app::App;
use crate::forge::Forge;
use crate::repository::Repository;

/// The default interval between two listings of an organisation's repositories.
const DEFAULT_LISTING_INTERVAL: Duration = Duration::from_secs(300);
/// The name of the repository in [`Connection::to_placeholder`].
const PLACEHOLDER: &str = "x";

/// The settings for an organisation or group. Contains secrets, and is only stored encrypted.
///
/// All paths and patterns are relative to the organisation, and ignore case.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Connection {
    pub name: String,
    /// The web page of the organisation, without a slash at the end.
    pub url: String,
    pub forge: Option<Forge>,
    /// The URL of the forge's API, if it cannot be derived from `url`.
    pub api: Option<String>,
    pub token: Option<String>,
    /// The token that runs get. They never get `token`.
    pub run_token: Option<String>,
    pub app: Option<App>,
    /// The day on which `token` expires according to an operator, such as `2027-03-01`.
    pub token_expires: Option<String>,
    /// The shared secret that authenticates webhook requests.
    pub secret: String,
    /// The forge's ID of the webhook that the cluster has set up with the current `secret`.
    pub webhook_id: Option<String>,
    /// Whether the webhook has delivered an event with the current `secret`.
    pub has_delivered: bool,
    /// The namespace of new members whose rule names none.
    pub namespace: String,
    /// The rules that select new members. The first match wins.
    pub rules: Vec<SelectionRule>,
    /// The patterns of repositories that do not become members.
    pub excluded: BTreeSet<String>,
    /// The patterns of repositories that the runs of all members may read.
    pub shared: BTreeSet<String>,
    /// The repositories in the latest listing that match `shared`.
    pub shared_paths: BTreeSet<String>,
    /// The interval between listings in milliseconds. `None` selects the default.
    pub poll_ms: Option<u64>,
    /// Distinguishes the connection from a removed one with the same name.
    pub created_ms: i64,
    /// Increases with each change by an operator, which causes a new listing.
    pub revision: u64,
}

/// Selects repositories, and names the namespace in which they are added. The namespace is never
/// derived from a repository's name, because any member of the organisation may choose that.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SelectionRule {
    pub pattern: String,
    pub namespace: Option<String>,
}

/// The reference from a repository to its connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Membership {
    /// The name of the connection.
    pub connection: String,
    pub connection_created_ms: i64,
    /// The path of the repository, relative to the organisation.
    pub path: String,
    /// The forge's ID of the repository.
    pub id: u64,
    /// The URL that the connection had when `id` was read. IDs mean nothing on another server.
    pub address: String,
    /// Whether `path` now belongs to another repository, which must not get the member's Secrets.
    pub is_replaced: bool,
}

impl Connection {
    /// Returns the interval between two listings.
    pub fn listing_interval(&self) -> Duration {
        self.poll_ms.map_or(DEFAULT_LISTING_INTERVAL, Duration::from_millis)
    }

    /// Returns the URL for `git clone` of the repository at a path.
    pub fn repository_url(&self, path: &str) -> String {
        format!("{}/{path}.git", self.url)
    }

    /// Returns the path of a repository, or `None` if its URL is outside the organisation.
    pub fn relative_path(&self, url: &str) -> Option<String> {
        strip_owner(&to_web_url(url), &self.url).map(str::to_owned)
    }

    /// Returns whether the runs of all members may read the repository with this URL.
    pub fn shares(&self, url: &str) -> bool {
        self.relative_path(url).is_some_and(|path| matches_any(&self.shared, &path))
    }

    /// Returns the paths of the listed repositories that are shared.
    pub fn find_shared_paths(&self, listing: &[ListedRepository]) -> BTreeSet<String> {
        let paths = listing.iter().map(|listed| &listed.path);
        paths.filter(|path| matches_any(&self.shared, path)).cloned().collect()
    }

    /// Returns the namespace for a new member, or `None` if the repository is not selected.
    pub fn select(&self, path: &str) -> Option<&str> {
        let rule = self.rules.iter().find(|rule| matches_pattern(&rule.pattern, path))?;
        let namespace = rule.namespace.as_deref().unwrap_or(&self.namespace);
        (!matches_any(&self.excluded, path)).then_some(namespace)
    }

    /// Returns why a selected repository is not added automatically. The pipelines of a mirror or
    /// fork may be a stranger's, so an operator must name it.
    pub fn find_obstacle_to_add(&self, listed: &ListedRepository) -> Option<String> {
        let kind = if listed.is_mirror { "mirror" } else { listed.is_fork.then_some("fork")? };
        // A path contains no `*`.
        let is_named = self.rules.iter().any(|rule| listed.has_path(&rule.pattern));
        (!is_named).then(|| {
            format!(
                "it is a {kind}, so its pipelines come from another repository; if you trust \
                 that, add --select '{}' to the connection's patterns",
                listed.path
            )
        })
    }

    /// Returns a repository that has the server and the credentials of the connection, for
    /// functions that need nothing else.
    pub fn to_placeholder(&self) -> Repository {
        Repository {
            name: self.name.clone(),
            namespace: self.namespace.clone(),
            url: self.repository_url(PLACEHOLDER),
            forge: self.forge,
            api: self.api.clone(),
            token: self.token.clone(),
            app: self.app.clone(),
            ..Repository::default()
        }
    }

    /// Returns the membership of a repository, if it belongs to this connection.
    pub fn membership_of<'a>(&self, repository: &'a Repository) -> Option<&'a Membership> {
        repository.membership.as_ref().filter(|membership| {
            membership.connection == self.name
                && membership.connection_created_ms == self.created_ms
        })
    }

    /// Adds the address and the credentials to a stored member. Other repositories stay unchanged.
    pub fn complete(&self, stored: Repository) -> Repository {
        let Some(member) = self.membership_of(&stored).filter(|member| !member.is_replaced) else {
            return stored;
        };
        // The earlier webhook of a repository that has joined would repeat each event. That of an
        // App may be the App's only one.
        let has_one_webhook = self.app.is_none() && self.webhook_id.is_some() && self.has_delivered;
        Repository {
            url: self.repository_url(&member.path),
            forge_id: (member.address == self.url).then_some(member.id),
            forge: self.forge,
            api: self.api.clone(),
            token: self.token.clone(),
            app: self.app.clone(),
            run_token: self.run_token.clone(),
            secret: if has_one_webhook { String::new() } else { stored.secret.clone() },
            shared: self.shared_paths.clone(),
            listing_ms: self.poll_ms,
            ..stored
        }
    }

    /// Makes a repository a member, and drops its own credentials. It keeps its name, namespace and
    /// time of creation, to which its runs and Secrets refer.
    pub fn admit(&self, mut repository: Repository, listed: &ListedRepository) -> Repository {
        let membership = Membership {
            connection: self.name.clone(),
            connection_created_ms: self.created_ms,
            path: listed.path.clone(),
            id: listed.id,
            address: self.url.clone(),
            is_replaced: false,
        };
        // The operator of a namespace may have granted them, but only for another App.
        if self.membership_of(&repository).is_none() && repository.app != self.app {
            repository.run_permissions.clear();
        }
        Repository {
            url: self.repository_url(&listed.path),
            forge: self.forge,
            api: self.api.clone(),
            forge_id: Some(listed.id),
            new_name: None,
            token: None,
            app: None,
            has_restricted_addresses: false,
            awaits_webhook: false,
            membership: Some(membership),
            ..repository
        }
    }

    /// Finds a member in a listing: by its ID, or by its path after a change of the address.
    pub fn find_member<'a>(
        &self,
        member: &Membership,
        listing: &'a [ListedRepository],
    ) -> Option<&'a ListedRepository> {
        if member.address == self.url {
            return listing.iter().find(|listed| listed.id == member.id);
        }
        listing.iter().find(|listed| !member.is_replaced && listed.has_path(&member.path))
    }

    /// Returns a stored member as a listing describes it. A member that is merely missing stays
    /// unchanged, because the credentials may have lost their access for a while.
    pub fn update_member(
        &self,
        mut stored: Repository,
        listing: &[ListedRepository],
    ) -> Repository {
        let Some(mut member) = self.membership_of(&stored).cloned() else { return stored };
        if let Some(listed) = self.find_member(&member, listing) {
            return self.admit(stored, listed);
        }
        member.is_replaced |= listing.iter().any(|listed| listed.has_path(&member.path));
        stored.membership = Some(member);
        stored
    }

    /// Returns whether a completed repository has the address or the ID of a listed one.
    pub fn refers_to(&self, repository: &Repository, listed: &ListedRepository) -> bool {
        // The operator of a namespace can forge an ID with the secret of the webhook.
        let has_id = repository.forge_id == Some(listed.id)
            && !repository.has_restricted_secret
            && is_same_server(&repository.url, &self.url);
        has_id || self.relative_path(&repository.url).is_some_and(|path| listed.has_path(&path))
    }

    /// Returns why a repository that was added on its own cannot become this member.
    pub fn find_obstacle_to_join(
        &self,
        repository: &Repository,
        listed: &ListedRepository,
    ) -> Option<String> {
        let name = &repository.name;
        if repository.membership.as_ref().is_some_and(|member| member.is_replaced)
            || repository.forge_id.is_some_and(|id| id != listed.id)
        {
            return Some(format!(
                "the repository {name} and its Secrets belong to an earlier repository with this \
                 path; remove it with `tenon repos remove {name}`"
            ));
        }
        if let Some(member) =
            repository.membership.as_ref().filter(|_| repository.has_credentials())
        {
            return Some(format!("it belongs to the connection {}", member.connection));
        }
        // Otherwise, a namespace could get the credentials by adding any URL of the organisation.
        let is_elsewhere = self.select(&listed.path) != Some(repository.namespace.as_str());
        (repository.has_restricted_addresses && is_elsewhere).then(|| {
            format!(
                "an operator of the namespace {} has added it as {name}; to let it join, select it \
                 with --select '{}={0}'",
                repository.namespace, listed.path
            )
        })
    }
}

impl Repository {
    /// Returns the settings that are stored for a completed repository.
    #[must_use]
    pub fn to_stored(&self) -> Repository {
        if self.membership.is_none() {
            return self.clone();
        }
        Repository { token: None, run_token: None, app: None, ..self.clone() }
    }

    /// Returns the token that steps may read. A connection's own token is valid for all its
    /// repositories, so a member has only the token for runs, or one that an App has issued.
    pub fn token_for_steps(&self) -> Option<&str> {
        let token = self.token.as_deref()?;
        if self.membership.is_some() && self.app.is_none() {
            return self.run_token.as_deref();
        }
        Some(token)
    }

    /// Returns the token with which the coordinator reads a URL that the files of a run name. A
    /// connection's own token only serves the member itself and the shared repositories.
    pub fn token_for_url(&self, url: &str) -> Option<&str> {
        let page = to_web_url(url);
        let is_named = |known: &String| to_web_url(known).eq_ignore_ascii_case(&page);
        if is_named(&self.url) || self.shared_urls().iter().any(is_named) {
            return self.token.as_deref();
        }
        self.token_for_steps()
    }

    /// Returns whether the repository has a token, but none that steps may read.
    pub fn withholds_token(&self) -> bool {
        self.token.is_some() && self.token_for_steps().is_none()
    }

    /// Returns the URLs of the repositories that the connection shares with this member's runs.
    pub fn shared_urls(&self) -> Vec<String> {
        let own = self.membership.as_ref().map(|member| format!("/{}.git", member.path));
        let Some(owner) = own.and_then(|own| self.url.strip_suffix(&own)) else {
            return Vec::new();
        };
        self.shared.iter().map(|path| format!("{owner}/{path}.git")).collect()
    }

    /// Returns whether the path of this member now belongs to another repository.
    pub fn is_replaced(&self) -> bool {
        self.membership.as_ref().is_some_and(|member| member.is_replaced)
    }

    fn has_credentials(&self) -> bool {
        self.token.is_some() || self.app.is_some()
    }
}

/// Returns the part of a path or URL behind `owner/`. Returns `None` if it has another owner, or if
/// the rest could leave the organisation.
fn strip_owner<'a>(full: &'a str, owner: &str) -> Option<&'a str> {
    let (start, rest) = full.split_at_checked(owner.len())?;
    let path = rest.strip_prefix('/').filter(|_| start.eq_ignore_ascii_case(owner))?;
    let is_plain = |part: &str| {
        !["", ".", ".."].contains(&part)
            && part.chars().all(|c| c.is_ascii_alphanumeric() || "-_.+".contains(c))
    };
    path.split('/').all(is_plain).then_some(path)
}

fn matches_any(patterns: &BTreeSet<String>, path: &str) -> bool {
    patterns.iter().any(|pattern| matches_pattern(pattern, path))
}

/// Returns whether a path matches a pattern in which `*` stands for any text, including slashes.
fn matches_pattern(pattern: &str, path: &str) -> bool {
    let (pattern, path) = (pattern.to_ascii_lowercase(), path.to_ascii_lowercase());
    let Some((front, last)) = pattern.rsplit_once('*') else { return pattern == path };
    let mut literals = front.split('*');
    let rest = literals.next().and_then(|first| path.strip_prefix(first));
    let rest = literals.fold(rest, |rest, literal| Some(rest?.split_once(literal)?.1));
    rest.is_some_and(|rest| rest.ends_with(last))
}
