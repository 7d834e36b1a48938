//! Stores the settings and keys for ID tokens, and determines the identity of running attempts.

use tenon_engine::AttemptId;
use tenon_fault::{Fault, Result, codes};
use tenon_id_tokens::{AttemptIdentity, Issuer};
use tenon_replica::Coordinator;
use tenon_service::id_tokens::{issuer_key, read_issuer};
use tenon_service::{blocking, stored};
use tokio::time::Instant;

use super::Handle;
use super::membership::stopping_error;

impl Handle {
    /// Returns the settings and keys for ID tokens, which are empty until an admin sets them.
    pub async fn id_token_issuer(&self) -> Result<Issuer> {
        Ok(read_issuer(self.clone()).await?.0)
    }

    /// Changes the settings or keys for ID tokens, and returns the result. If another request
    /// changes them at the same time, `change` is called again with the newer value.
    pub async fn change_id_token_issuer(
        &self,
        change: &(dyn Fn(&mut Issuer) -> Result<()> + Sync),
        deadline: Instant,
    ) -> Result<Issuer> {
        self.read_barrier(deadline).await?;
        loop {
            let (known, version) = read_issuer(self.clone()).await?;
            let mut issuer = known.clone();
            change(&mut issuer)?;
            if issuer == known {
                return Ok(issuer);
            }
            let request = stored::change(issuer_key(), &issuer, version)?;
            match self.change_object(request, deadline).await {
                Err(fault)
                    if matches!(
                        fault.code(),
                        codes::CONFLICT_OBJECT_CHANGED | codes::CONFLICT_OBJECT_EXISTS
                    ) => {}
                result => return result.map(|_| issuer),
            }
        }
    }

    /// Returns the identity of an attempt, without the details of its origin. Returns `None` if the
    /// attempt is not running on any agent.
    pub async fn find_running_attempt(&self, id: AttemptId) -> Result<Option<AttemptIdentity>> {
        let find = move |coordinator: &Coordinator| {
            let engine = coordinator.replica().engine();
            Some(AttemptIdentity {
                agent: engine.agent_of(&id)?.to_owned(),
                task: engine.pipeline_task_name(&id).unwrap_or_default().to_owned(),
                run_id: id.run.to_string(),
                task_run: id.task_run,
                attempt: id.attempt,
                ..AttemptIdentity::default()
            })
        };
        self.query(find).await.ok_or_else(stopping_error)
    }

    /// Adds the namespace and the verified origin of its run to the identity of an attempt.
    pub async fn add_run_origin(&self, identity: &mut AttemptIdentity) -> Result<()> {
        let run = identity.run_id.parse().map_err(Fault::internal)?;
        let handle = self.clone();
        let origin = blocking(move || handle.run_origin(run)).await?;
        identity.namespace.clone_from(&origin.namespace);
        let is_of_branch = origin.has_repository() && !origin.has_params_of_submitter;
        identity.origin =
            (is_of_branch || origin.from_fork || origin.has_listener()).then_some(origin);
        Ok(())
    }

    /// Asks the forge for the repository ID of an attempt, unless the ID is already known.
    pub async fn add_repository_id(&self, identity: &mut AttemptIdentity) -> Result<()> {
        if let Some(origin) =
            identity.origin.as_mut().filter(|it| it.repository_id.is_empty() && !it.has_listener())
        {
            origin.repository_id =
                self.repositories().fetch_repository_id(self.as_cluster(), origin).await?;
        }
        Ok(())
    }
}
