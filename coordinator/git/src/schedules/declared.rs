//! Makes the declared schedules of one repository match the head of its main branch.
//!
//! The files always come from the Git server's current head, never from the commit of an event. A
//! push, however late, only causes them to be read again.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::json;
use tenon_checks::{Head, Record};
use tenon_fault::Result;
use tenon_forge::{Repository, hash};
use tenon_intake::as_code::SCHEDULE_ANNOTATION;
use tenon_replica::replica::ObjectKey;
use tenon_replica::wall_clock::now;
use tenon_schedule::Schedule;
use tenon_service::object_keys::{SCHEDULE, repository_key, schedule_key};
use tenon_service::parser::NoQuestion;
use tenon_service::{NAMESPACE_OBJECT_BYTES, ObjectChange, stored};
use tokio::task::block_in_place;

use super::belongs_to;
use super::declarations::{Declarations, ReadDeclarations};
use crate::GitService;
use crate::repositories::change_deadline;
use crate::repositories::keys::repository_scope;

/// The kind under which the cluster stores a [`ScheduledCommit`] for each repository.
const SCHEDULED_COMMIT: &str = "ScheduledCommit";

/// The commit from which the schedules of a repository were read. It is stored after them, so that a
/// new leader only fetches the repositories whose schedules may be outdated.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ScheduledCommit {
    /// The full name of the main branch.
    git_ref: String,
    commit: String,
    /// The result of [`digest`] for the schedules of this commit.
    digest: String,
}

/// Returns the name of the repository whose files declare a schedule.
pub(super) fn declaring_repository(schedule: &Schedule) -> Option<&str> {
    let source = schedule.source.as_ref().filter(|_| schedule.declaration.is_some())?;
    Some(&source.repository)
}

/// Hashes the identity of a repository and the declared parts of its schedules.
fn digest(repository: &Repository, schedules: &[Schedule]) -> String {
    let mut parts = Vec::from_iter(
        schedules.iter().map(|one| (&one.name, &one.cron, &one.zone, &one.declaration)),
    );
    parts.sort_by_key(|(name, ..)| *name);
    hash(json!([repository.registration(), parts]).to_string().as_bytes())
}

impl GitService {
    /// Creates, changes and removes the declared schedules of a repository, which may have been removed
    /// or moved. `namespaces` are those in which it has had such schedules.
    pub(super) async fn update_declared_schedules(
        &self,
        name: &str,
        mut namespaces: BTreeSet<String>,
    ) -> Result<()> {
        let repository =
            match stored::read::<Repository>(self.clone(), repository_key(name)).await? {
                // A newer release has stored the repository.
                Some(found) if found.value.is_none() => return Ok(()),
                found => found.and_then(|found| found.value),
            };
        namespaces.extend(repository.iter().map(|repository| repository.namespace.clone()));
        let mut schedules = Vec::new();
        for namespace in namespaces {
            for schedule in stored::all::<Schedule>(self.clone(), SCHEDULE, Some(namespace)).await?
            {
                if declaring_repository(&schedule) != Some(name) {
                    continue;
                }
                if repository.as_ref().is_some_and(|repository| belongs_to(&schedule, repository)) {
                    schedules.push(schedule);
                } else {
                    self.remove_declared_schedule(&schedule).await?;
                }
            }
        }
        match repository {
            Some(repository) => {
                let repository = self.complete_repository(repository).await?;
                self.follow_main_branch(&repository, &schedules).await
            }
            None => Ok(()),
        }
    }

    /// Reads the main branch and stores its schedules, unless `schedules` are known to be current.
    async fn follow_main_branch(
        &self,
        repository: &Repository,
        schedules: &[Schedule],
    ) -> Result<()> {
        let scope = repository_scope(&repository.name);
        let key = ObjectKey::new(SCHEDULED_COMMIT, &scope, "main");
        let found = stored::read::<ScheduledCommit>(self.clone(), key.clone()).await?;
        let (known, version) =
            found.map(|found| (found.value.unwrap_or_default(), found.version)).unwrap_or_default();
        let is_other_commit = |head: &Head| {
            (head.is_main || head.event.source_key() == known.git_ref)
                && head.event.commit != known.commit
        };
        let heads = stored::all::<Head>(self.clone(), Head::KIND, Some(scope)).await?;
        if known.digest == digest(repository, schedules) && !heads.iter().any(is_other_commit) {
            return Ok(());
        }

        let revision = self.fetch_revision(repository, "").await?;
        let sources = revision.sources();
        let has_annotation = sources.iter().any(|source| source.text.contains(SCHEDULE_ANNOTATION));
        let declarations = if has_annotation || !schedules.is_empty() {
            let job = ReadDeclarations(sources.to_vec());
            block_in_place(|| self.cluster.parsers().run(&job, &mut NoQuestion::answer))?
        } else {
            Declarations::default()
        };
        let (git_ref, commit) = (revision.git_ref(), revision.commit().0.to_owned());
        drop(revision);

        // The fetch can be slow, so the repository and the state of its schedules are read again.
        let current = self.read_repository(&repository.name).await?;
        if current.is_none_or(|current| current.registration() != repository.registration()) {
            return Ok(());
        }
        let planned = self.store_declarations(repository, &declarations, schedules).await?;
        let read = ScheduledCommit { git_ref, commit, digest: digest(repository, &planned) };
        if read != known {
            self.cluster
                .change_object(stored::change(key, &read, version)?, change_deadline())
                .await?;
        }
        Ok(())
    }

    /// Replaces the `known` schedules of a repository with the declared ones, and returns those. Fails
    /// if a schedule is paused or started meanwhile.
    async fn store_declarations(
        &self,
        repository: &Repository,
        declarations: &Declarations,
        known: &[Schedule],
    ) -> Result<Vec<Schedule>> {
        let (mut current, mut versions) = (Vec::new(), Vec::new());
        for Schedule { namespace, name, .. } in known {
            let found =
                stored::read::<Schedule>(self.clone(), schedule_key(namespace, name)).await?;
            if let Some(stored::StoredValue { value: Some(schedule), version }) = found {
                current.push(schedule);
                versions.push(version);
            }
        }
        let planned = declarations.plan(repository, &current, now().0);
        for schedule in &current {
            if !planned.iter().any(|kept| kept.name == schedule.name) {
                self.remove_declared_schedule(schedule).await?;
            }
        }
        for schedule in planned.iter().filter(|schedule| !current.contains(schedule)) {
            let position = current.iter().position(|other| other.name == schedule.name);
            let version = position.map_or(0, |position| versions[position]);
            let key = schedule_key(&schedule.namespace, &schedule.name);
            let change = stored::change(key, schedule, version)?;
            let change = self.cluster.check_object_sizes(change, NAMESPACE_OBJECT_BYTES).await?;
            self.cluster.change_object(change, change_deadline()).await?;
        }
        Ok(planned)
    }

    async fn remove_declared_schedule(&self, schedule: &Schedule) -> Result<()> {
        let key = schedule_key(&schedule.namespace, &schedule.name);
        let change = ObjectChange { key, content: None, expected: None };
        self.cluster.change_object(change, change_deadline()).await.map(drop)
    }
}
