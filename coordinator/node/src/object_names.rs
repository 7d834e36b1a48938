//! Decides which run an object's name refers to. All functions block the thread.
//!
//! Names are not unique, and normally refer to the newest run. A repository's run has a random name,
//! and keeps it and the names of its objects, so that a manual run cannot take its place.

use std::collections::BTreeSet;

use serde_json::Value;
use tenon_engine::RunId;
use tenon_engine::origin::StarterKind;
use tenon_fault::{Fault, Result, codes};
use tenon_replica::replica::ObjectKey;
use tenon_tekton::Object;
use tenon_tekton::names::{pod_name, possible_parents};

use crate::Handle;

const RUN_KINDS: [&str; 2] = ["PipelineRun", "TaskRun"];

impl Handle {
    /// Finds the run to which a PipelineRun, TaskRun, CustomRun or Pod belongs.
    pub fn find_run_of_object(&self, key: &ObjectKey) -> Result<Option<RunId>> {
        if let Some(run) = self.find_repository_owner(key)? {
            return Ok(Some(run));
        }
        let member = self.require_member()?;
        for run in member.names.of(key)? {
            if member.index.get(run)?.is_some() {
                return Ok(Some(run));
            }
        }
        let kinds: &[&str] = match &*key.kind {
            "TaskRun" | "CustomRun" => &["PipelineRun"],
            "Pod" => &RUN_KINDS,
            _ => return Ok(None),
        };
        let (whole, beginning) = possible_parents(&key.name);
        let mut runs = Vec::new();
        for kind in kinds {
            for name in &whole {
                runs.extend(member.names.of(&ObjectKey::new(kind, &key.namespace, name))?);
            }
            if let Some(name) = beginning {
                let first = ObjectKey::new(kind, &key.namespace, name);
                runs.extend(member.names.beginning_with(&first)?);
            }
        }
        runs.sort_unstable_by(|one, other| other.cmp(one));
        runs.dedup();
        for run in runs {
            if self.has_object(run, key)? {
                return Ok(Some(run));
            }
        }
        Ok(None)
    }

    /// Fails if the name of a new manual run belongs to a repository's run or to one of its objects.
    pub(crate) fn check_name_is_free(&self, namespace: &str, name: &str) -> Result<()> {
        for kind in RUN_KINDS {
            let key = ObjectKey::new(kind, namespace, name);
            let shortened = self.require_member()?.names.owner_of_shortened(&key)?;
            if let Some(run) = self.find_repository_owner(&key)?.or(shortened) {
                let message = format!("the name {name} belongs to run {run} of a repository");
                let fault = Fault::new(codes::CONFLICT_RUN_EXISTS, message);
                return Err(fault.hint("choose a different name"));
            }
        }
        Ok(())
    }

    /// Removes the objects of the manual run `key` whose names belong to a repository's run. For
    /// example, the task `x7k2p-test` of the run `ci` has the name of the task `test` of `ci-x7k2p`.
    pub fn remove_taken_objects(&self, key: &ObjectKey, objects: &mut Vec<Value>) -> Result<()> {
        if self.find_repository_run(key)?.is_some() {
            return Ok(());
        }
        let parent = |name: &str| ObjectKey::new("PipelineRun", &key.namespace, name);
        // Clients name their copy of a run after it, so only the names of actual objects are taken.
        let mut taken = BTreeSet::new();
        for name in possible_parents(&key.name).0 {
            let Some(run) = self.find_repository_run(&parent(name))? else { continue };
            let found = self.run_objects(run)?.into_iter().flat_map(|found| found.objects);
            taken.extend(found.filter_map(|object| Some(object.metadata()?.name.clone())));
        }
        // Each task can name another run, so the objects of these runs are not read.
        let member = self.require_member()?;
        for name in objects.iter().map(name_of) {
            if member.names.owner_of_shortened(&parent(name))?.is_some() {
                taken.insert(name.to_owned());
            }
            let prefixes = possible_parents(name).0.into_iter().chain([name]);
            for prefix in prefixes.filter(|prefix| prefix.len() > key.name.len()) {
                if self.find_repository_run(&parent(prefix))?.is_some() {
                    taken.insert(name.to_owned());
                }
            }
        }
        objects.retain(|object| !taken.contains(name_of(object)));
        Ok(())
    }

    /// Finds the repository's run that is or contains an object.
    fn find_repository_owner(&self, key: &ObjectKey) -> Result<Option<RunId>> {
        if let Some(run) = self.find_repository_run(key)? {
            return Ok(Some(run));
        }
        let member = self.require_member()?;
        if let Some(first) = member.names.owner_of_shortened(key)?
            && let Some(record) = member.index.get(first)?
        {
            // A rerun can have the name of the first owner, and then takes its place.
            for run in self.find_repository_run(&record.object_key())?.into_iter().chain([first]) {
                if self.has_object(run, key)? {
                    return Ok(Some(run));
                }
            }
        }
        for name in possible_parents(&key.name).0 {
            let parent = ObjectKey::new("PipelineRun", &key.namespace, name);
            if let Some(run) = self.find_repository_run(&parent)?
                && self.has_object(run, key)?
            {
                return Ok(Some(run));
            }
        }
        Ok(None)
    }

    /// Returns the newest run with this name if it is verified to belong to a repository.
    fn find_repository_run(&self, key: &ObjectKey) -> Result<Option<RunId>> {
        let member = self.require_member()?;
        let Some(&run) = member.names.of(key)?.first() else { return Ok(None) };
        let Some(record) = member.index.get(run)? else { return Ok(None) };
        let origin = record.origin();
        Ok((origin.has_repository() && origin.starter.kind != StarterKind::Unknown).then_some(run))
    }

    fn has_object(&self, run: RunId, key: &ObjectKey) -> Result<bool> {
        let found = self.run_objects(run)?;
        Ok(found.is_some_and(|found| found.objects.iter().any(|object| matches_key(object, key))))
    }
}

fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

/// Returns whether `key` refers to `object`. A Pod's key matches the TaskRun that owns the Pod.
fn matches_key(object: &Object, key: &ObjectKey) -> bool {
    let name = object.metadata().map(|metadata| metadata.name.as_str()).unwrap_or_default();
    match object {
        Object::TaskRun(task_run) if key.kind == "Pod" => {
            let retries = task_run.status.as_ref().map_or(0, |status| status.retries_status.len());
            (0..=retries).any(|retry| pod_name(name, retry) == key.name)
        }
        _ => object.kind() == key.kind && name == key.name,
    }
}
