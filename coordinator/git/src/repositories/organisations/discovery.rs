//! Discovers the repositories of a connected organisation. A repository becomes a member of the
//! connection if it matches the connection's patterns and has pipeline files.
//!
//! Anybody who can create a repository in the organisation chooses its name. A new member therefore
//! never gets a name that is in use, or under which Secrets or permissions are still stored.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::IgnoredAny;
use tenon_fault::{Fault, Result, codes};
use tenon_forge::{Connection, ConnectionState, ListedRepository, Repository};
use tenon_replica::wall_clock::now;
use tenon_service::id_tokens::read_issuer;
use tenon_service::object_keys::repository_key;
use tenon_service::{StepError, stored};
use tenon_tekton::names::is_subdomain;

use super::listing::Session;
use super::{SharedPause, connection_key, connection_state_key, describe_warnings};
use crate::GitService;
use crate::repositories::keys::{CONTRIBUTOR, REPOSITORY_SECRET, repository_scope};
use crate::repositories::{RepositoryWorker, change_deadline, is_conflict};

/// The maximum number of skipped repositories whose reason is stored.
const MAX_SKIPPED: usize = 500;
/// The maximum length of a discovered repository's name, which becomes the value of a label.
const MAX_NAME_LENGTH: usize = 63;
const DAY_MS: i64 = 24 * 3_600_000;

/// Derives the name of a repository from the last part of its URL.
pub fn derive_name(url: &str) -> String {
    let last = url.rsplit(['/', ':']).next().unwrap_or_default();
    let last = last.strip_suffix(".git").unwrap_or(last).to_lowercase();
    let plain = |c: char| if c.is_ascii_alphanumeric() || c == '.' { c } else { '-' };
    let name: String = last.chars().map(plain).collect();
    name.trim_matches(['-', '.']).to_owned()
}

/// Looks up a listed repository among the stored ones. Returns `Ok` if it is a member of the
/// connection, `Err` with the reason if it is stored but not a member, and otherwise `None`.
fn find_known<'a>(
    connection: &Connection,
    listed: &ListedRepository,
    all: &'a [Repository],
) -> Option<Result<&'a Repository, String>> {
    let is_member = |repository: &&Repository| {
        let member = connection.membership_of(repository);
        member.and_then(|one| connection.find_member(one, std::slice::from_ref(listed))).is_some()
    };
    all.iter().find(is_member).map(Ok).or_else(|| {
        let other = all.iter().find(|repository| connection.refers_to(repository, listed))?;
        let obstacle = connection.find_obstacle_to_join(other, listed);
        Some(Err(obstacle.unwrap_or_else(|| {
            format!(
                "it was added on its own as {}; let it join with `tenon orgs update {} --join`",
                other.name, connection.name
            )
        })))
    })
}

impl GitService {
    /// Returns the member that an event is about, or the reason why there is none. Adds a selected
    /// repository if `commit`, which must be on one of its own branches, has pipeline files.
    pub async fn discover_member(
        &self,
        connection: &Connection,
        listed: &ListedRepository,
        commit: Option<&str>,
    ) -> Result<Result<Repository, String>> {
        let mut all = self.read_repositories().await?;
        match find_known(connection, listed, &all) {
            Some(Ok(member)) => {
                return Ok(Ok(self.follow_rename(connection, member, listed).await));
            }
            Some(Err(why)) => return Ok(Err(why)),
            None => {}
        }
        if connection.select(&listed.path).is_none() {
            return Ok(Err(format!("the connection {} does not select it", connection.name)));
        }
        if commit.is_none() {
            return Ok(Err("it is added when a commit with `.tekton/` is pushed".to_owned()));
        }
        let added = async {
            let session = Session::open(self, connection).await?;
            if !session.has_pipeline_files(&listed.path, commit).await? {
                return Err(StepError::Permanent("the commit has no `.tekton/`".to_owned()));
            }
            // Not every forge says in its events whether a repository is a mirror or fork.
            let described = session.describe(&listed.path).await?;
            let described = described
                .filter(|it| it.id == listed.id && it.path.eq_ignore_ascii_case(&listed.path))
                .ok_or_else(|| StepError::Permanent("it was renamed or replaced".to_owned()))?;
            self.add_listed_repository(connection, &described, &mut all).await
        };
        match added.await {
            Ok(member) => Ok(Ok(member)),
            Err(StepError::Permanent(why)) => Ok(Err(why)),
            Err(error) => {
                let message = format!("cannot add the repository {}: {error}", listed.path);
                Err(Fault::new(codes::UNAVAILABLE_FORGE, message))
            }
        }
    }

    /// Stores a new member, and returns it. `all` contains all repositories, and is kept up to date.
    async fn add_listed_repository(
        &self,
        connection: &Connection,
        listed: &ListedRepository,
        all: &mut Vec<Repository>,
    ) -> Result<Repository, StepError> {
        if let Some(why) = connection.find_obstacle_to_add(listed) {
            return Err(StepError::Permanent(why));
        }
        let namespace = connection.select(&listed.path).unwrap_or(&connection.namespace);
        let long_name = format!("{}-{}", connection.name, listed.path.replace('/', "-"));
        let names = [derive_name(&listed.path), derive_name(&long_name)];
        for name in &names {
            let is_valid = is_subdomain(name) && name.len() <= MAX_NAME_LENGTH;
            let is_taken = all.iter().any(|repository| repository.name == *name);
            if !is_valid || is_taken || self.has_belongings(name).await? {
                continue;
            }
            let (name, namespace) = (name.clone(), namespace.to_owned());
            let new = Repository { name, namespace, created_ms: now().0, ..Repository::default() };
            let new = connection.admit(new, listed);
            let change = stored::change(repository_key(&new.name), &new, 0)?;
            match self.cluster.change_object(change, change_deadline()).await {
                Ok(_) => all.push(connection.complete(new)),
                // A webhook and a listing can find the same repository at the same time.
                Err(fault) if is_conflict(&fault) => *all = self.read_repositories().await?,
                Err(fault) => return Err(fault.into()),
            }
            if let Some(known) = find_known(connection, listed, all) {
                return known.cloned().map_err(StepError::Permanent);
            }
        }
        Err(StepError::Permanent(format!(
            "the names {} are taken or invalid; add it with `tenon repos add URL --name NAME`, and \
             then run `tenon orgs update {} --join`",
            names.join(" and "),
            connection.name
        )))
    }

    /// Returns whether an interrupted removal has left rights under the name of a repository.
    async fn has_belongings(&self, name: &str) -> Result<bool> {
        for kind in [REPOSITORY_SECRET, CONTRIBUTOR] {
            let scope = Some(repository_scope(name));
            if !stored::all::<IgnoredAny>(self.clone(), kind, scope).await?.is_empty() {
                return Ok(true);
            }
        }
        Ok(read_issuer(self.clone()).await?.0.allow_forks.contains(name))
    }
}

impl RepositoryWorker {
    /// Lists the repositories of a connection if this is still due, and stores the results.
    pub(super) async fn list_connection(
        &self,
        connection: &Connection,
        pause: &SharedPause,
    ) -> Result<(), StepError> {
        let earlier = self.handle.read_connection_state(connection).await?;
        if !earlier.is_due(connection, now().0) {
            return Ok(());
        }
        let mut state = ConnectionState { created_ms: connection.created_ms, ..earlier.clone() };
        if !earlier.is_current(connection) {
            // The date may be that of a replaced token.
            state.token_expires = None;
        }
        let result = self.discover(connection, &mut state).await;
        if let Err(StepError::RateLimited(_, seconds)) = &result {
            pause.extend(*seconds);
        }
        state.error = result.err().map(|error| error.to_string()).unwrap_or_default();
        (state.revision, state.attempted_ms) = (connection.revision, now().0);
        let is_new_day = state.attempted_ms / DAY_MS != earlier.attempted_ms / DAY_MS;
        if self.store_state(connection, &state).await?
            && (is_new_day || state.error != earlier.error)
        {
            for warning in describe_warnings(connection, &state) {
                tracing::warn!(
                    connection = connection.name,
                    warning,
                    "a connection needs attention"
                );
            }
        }
        Ok(())
    }

    /// Returns whether this node still leads, and no operator has changed the connection.
    async fn is_unchanged(&self, connection: &Connection) -> Result<bool> {
        let current = self.handle.read_connection(&connection.name).await?;
        let identify = |one: &Connection| (one.created_ms, one.revision);
        Ok(self.is_leader() && current.as_ref().map(identify) == Some(identify(connection)))
    }

    async fn store_state(&self, connection: &Connection, state: &ConnectionState) -> Result<bool> {
        let key = connection_state_key(&connection.name);
        let version = self.read::<IgnoredAny>(key.clone()).await?.map_or(0, |(_, version)| version);
        Ok(self.is_unchanged(connection).await? && self.write(key, state, version).await?)
    }

    /// Lists the organisation's repositories, updates the connected ones, and adds new ones. If
    /// this fails, `state` still records which repositories were already examined.
    async fn discover(
        &self,
        connection: &Connection,
        state: &mut ConnectionState,
    ) -> Result<(), StepError> {
        let session = Session::open(&self.handle, connection).await?;
        state.events_warning.clone_from(&session.events_warning);
        let listing = session.list().await?;
        state.token_expires = listing.token_expires;
        let listing = listing.repositories;
        state.missing = self.update_members(connection, &listing).await?;
        let parse_time = |text: &str| Some(text.parse::<jiff::Timestamp>().ok()?.as_millisecond());
        let earlier = state.repositories.clone();
        state.record_listing(connection, &listing, now().0, parse_time);
        // The members that have changed are polled while the others are examined.
        if state.repositories != earlier && !self.store_state(connection, state).await? {
            return Ok(());
        }
        let mut all = self.handle.read_repositories().await?;
        let mut skipped = BTreeMap::new();
        for listed in &listing {
            if listed.is_archived || connection.select(&listed.path).is_none() {
                continue;
            }
            let activity = state.repositories.entry(listed.id).or_default();
            let reason = match find_known(connection, listed, &all) {
                Some(known) => {
                    activity.is_examined = false;
                    known.err()
                }
                None if activity.is_examined && activity.active_until_ms < now().0 => {
                    state.skipped.get(&listed.path).cloned()
                }
                None if !self.is_unchanged(connection).await? => return Ok(()),
                None => {
                    let reason = self.examine(&session, connection, listed, &mut all).await?;
                    activity.is_examined = true;
                    reason
                }
            };
            if let Some(reason) = reason.filter(|_| skipped.len() < MAX_SKIPPED) {
                skipped.insert(listed.path.clone(), reason);
            }
        }
        state.skipped = skipped;
        Ok(())
    }

    /// Adds a repository if it has pipeline files. Returns the reason if this is impossible.
    async fn examine(
        &self,
        session: &Session,
        connection: &Connection,
        listed: &ListedRepository,
        all: &mut Vec<Repository>,
    ) -> Result<Option<String>, StepError> {
        let result = match session.has_pipeline_files(&listed.path, None).await {
            Ok(true) => self.handle.add_listed_repository(connection, listed, all).await.map(drop),
            other => other.map(drop),
        };
        match result {
            Err(StepError::Permanent(why)) => Ok(Some(why)),
            other => other.map(|()| None),
        }
    }

    /// Stores the new paths of members and of shared repositories. Returns the names of the members
    /// that are not listed.
    async fn update_members(
        &self,
        connection: &Connection,
        listing: &[ListedRepository],
    ) -> Result<BTreeSet<String>> {
        let mut missing = BTreeSet::new();
        for repository in self.handle.read_repositories().await? {
            let Some(member) = connection.membership_of(&repository) else { continue };
            if connection.find_member(member, listing).is_none() {
                missing.insert(repository.name.clone());
            }
            let key = repository_key(&repository.name);
            let Some((known, version)) = self.read::<Repository>(key.clone()).await? else {
                continue;
            };
            let updated = connection.update_member(known.clone(), listing);
            if updated.membership != known.membership && self.is_unchanged(connection).await? {
                self.write(key, &updated, version).await?;
            }
        }
        let key = connection_key(&connection.name);
        let shared_paths = connection.find_shared_paths(listing);
        if let Some((known, version)) = self.read::<Connection>(key.clone()).await?
            && (known.created_ms, known.revision) == (connection.created_ms, connection.revision)
            && known.shared_paths != shared_paths
        {
            self.write(key, &Connection { shared_paths, ..known }, version).await?;
        }
        Ok(missing)
    }
}
