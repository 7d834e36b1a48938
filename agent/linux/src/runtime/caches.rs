//! The support for cached directories on the backend `containers`.

use std::io;
use std::path::Path;

use futures_util::future::BoxFuture;
use tenon_task::cache_support::{CacheSupport, IdMapping, StepUser};
use tenon_task::directories::{remove_tree_async, user};
use tenon_task::failure::Failure;
use tenon_task::lending::OwnershipHelper as _;
use tenon_task::pod::users::User;
use tenon_task::pod::{ContainerPlan, PodPlan};
use tenon_task::private_files::{Access, change_access};
use tenon_task::running_attempt::Attempt;

use super::Runtime;
use super::images::ContainerImage;

impl CacheSupport for Runtime {
    fn step_users<'a>(
        &'a self,
        attempt: &'a Attempt<'a>,
        plan: &'a PodPlan,
        paths: &'a [String],
    ) -> BoxFuture<'a, Result<Vec<StepUser>, Failure>> {
        Box::pin(async move {
            let images = self.resolve_images(attempt, plan).await?;
            let user_of = |(step, image): (&ContainerPlan, &ContainerImage)| {
                let mut user = User::resolve(&step.identity, &image.users).ok();
                // The launcher maps such a user to root.
                if let Some(user) = user.as_mut().filter(|user| !user.exists_in(&self.ownership)) {
                    (user.uid, user.gid) = (0, 0);
                }
                let mut variables = image.config.env.iter().rev();
                let user = StepUser::new(user, variables.find_map(|it| it.strip_prefix("HOME=")));
                let is_missing = |path: &String| {
                    image
                        .unpacked
                        .as_ref()
                        .is_some_and(|it| it.contains(path).is_ok_and(|has| !has))
                };
                let missing = user.parents(step, paths).into_iter().filter(is_missing).collect();
                let mut hidden = user.targets_in_image(step, paths);
                hidden.retain(|path| {
                    image
                        .unpacked
                        .as_ref()
                        .is_some_and(|image| image.has_files(path).unwrap_or(false))
                });
                StepUser { missing, hidden, ..user }
            };
            Ok(plan.steps.iter().zip(&images).map(user_of).collect())
        })
    }

    fn id_mapping(&self, plan: &PodPlan) -> IdMapping {
        IdMapping {
            has_owners: self.has_other_users(),
            has_machine_ids: user() == 0,
            offset: 0,
            is_privileged: user() == 0 && IdMapping::has_administrator(plan),
        }
    }

    fn run_cache_job<'a>(&'a self, job: &'a Path) -> BoxFuture<'a, Result<bool, String>> {
        Box::pin(self.run_helper("cache", &self.data_dir, job))
    }

    fn change_private_access<'a>(
        &'a self,
        directory: &'a Path,
        access: Access,
    ) -> BoxFuture<'a, ()> {
        Box::pin(change_access(self, &self.lending, directory, access))
    }

    fn remove_tree<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let mut purge = tokio::process::Command::from(self.command_as_root());
            purge.arg("purge").arg(path).stdin(std::process::Stdio::null()).output().await?;
            remove_tree_async(path).await
        })
    }
}
