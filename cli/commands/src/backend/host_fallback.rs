//! The option `--host-fallback`: runs steps with the programs of this machine if the registry of an
//! image is unreachable.
//!
//! The images are checked once, before the first task starts. If a registry is unreachable, Tenon
//! prints the reason, and all steps use the host backend. If a registry refuses an image, the
//! backend stays, so that the task with this image fails. Agents never switch their backend.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use tenon_docker_backend::endpoint::selected_daemon;
use tenon_engine::{RunObject, Submission};
use tenon_intake::PreparedRun;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_reporter::pretty::format_size;
use tenon_task::backend::Backend;
use tenon_task::image_check::{ImageUnavailable, check_image};
use tenon_task::owner::Owner;
use tenon_task::policy::Policy;
use tenon_tekton::pod::{NATIVE_IMAGE, image_is_allowed};
use tenon_tekton::secrets;
use tenon_tekton::v1::{PipelineSpec, TaskSpec};

use super::{BackendConfig, open_backend};
use crate::args::BackendChoice;

/// The duration of a pull after which it is announced if stderr is not a terminal.
const ANNOUNCEMENT_DELAY: Duration = Duration::from_secs(1);

/// The images to check, and the credentials for their registries.
#[derive(Default)]
pub struct RequiredImages {
    names: BTreeSet<String>,
    pull_configs: Vec<Vec<u8>>,
}

impl RequiredImages {
    /// Returns a single public image.
    pub fn public(name: &str) -> RequiredImages {
        RequiredImages { names: BTreeSet::from([name.to_owned()]), pull_configs: Vec::new() }
    }

    /// Returns the images that the runs may pull, except for those whose names contain variables.
    pub fn of_runs(runs: &[PreparedRun]) -> RequiredImages {
        let mut images = RequiredImages::default();
        for run in runs {
            images.add_submission(&run.submission);
            // The tasks that use an invalid Secret report it.
            let secrets =
                run.materials.secrets.values().filter_map(|secret| secrets::values(secret).ok());
            images.pull_configs.extend(secrets.filter_map(|mut values| {
                values.remove(".dockerconfigjson").or_else(|| values.remove(".dockercfg"))
            }));
        }
        images
    }

    fn add_submission(&mut self, submission: &Submission) {
        match &submission.run {
            RunObject::PipelineRun(run) => {
                run.spec.pipeline_spec.iter().for_each(|spec| self.add_pipeline(spec));
            }
            RunObject::TaskRun(run) => {
                run.spec.task_spec.iter().for_each(|spec| self.add_task(spec));
            }
        }
        submission.pipelines.values().for_each(|pipeline| self.add_pipeline(&pipeline.spec));
        submission.tasks.values().for_each(|task| self.add_task(&task.spec));
        submission.step_actions.values().for_each(|action| self.add(&action.spec.image, ""));
    }

    fn add_pipeline(&mut self, pipeline: &PipelineSpec) {
        for task in pipeline.tasks.iter().chain(&pipeline.finally) {
            task.task_spec.iter().for_each(|embedded| self.add_task(&embedded.task_spec));
            task.pipeline_spec.iter().for_each(|nested| self.add_pipeline(nested));
        }
    }

    fn add_task(&mut self, task: &TaskSpec) {
        let template = task.step_template.clone().unwrap_or_default();
        let or_template =
            |own: &str, default: &str| if own.is_empty() { default } else { own }.to_owned();
        for step in task.steps.iter().filter(|step| step.r#ref.is_none()) {
            let pull_policy = or_template(&step.image_pull_policy, &template.image_pull_policy);
            self.add(&or_template(&step.image, &template.image), &pull_policy);
        }
        for sidecar in &task.sidecars {
            self.add(&sidecar.image, &sidecar.image_pull_policy);
        }
    }

    fn add(&mut self, image: &str, pull_policy: &str) {
        let is_known = !image.is_empty() && !image.contains("$(");
        if is_known && image != NATIVE_IMAGE && pull_policy != "Never" {
            self.names.insert(image.to_owned());
        }
    }
}

/// Tries to fetch the images with the configured backend. If a registry is unreachable, prints the
/// reason and returns `true`, or fails if the host backend does not work on this machine.
pub async fn needs_host(
    config: &BackendConfig<'_>,
    images: &RequiredImages,
) -> Result<bool, Failure> {
    let config = BackendConfig { tell: false, ..config.clone() };
    let (backend, otherwise) = match open_backend(&config).await {
        Ok(backend) => (backend, Ok(false)),
        // A machine that cannot run images can still ask their registries.
        Err(failure) if config.backend == BackendChoice::Auto && selected_daemon().is_none() => {
            let (backend, owner) = (BackendChoice::Containers, Owner::Process);
            match open_backend(&BackendConfig { backend, owner, ..config.clone() }).await {
                Ok(backend) => (backend, Err(failure)),
                Err(_) => return Err(failure),
            }
        }
        Err(failure) => return Err(failure),
    };
    let fetched = fetch_all(&*backend, images, &config.policy).await;
    let Err(ImageUnavailable::Unreachable(unavailable)) = fetched else { return otherwise };
    if let Err(error) = tenon_linux_backend::probe(&config.data_dir) {
        let message =
            format!("{unavailable}; steps cannot use the programs of this machine either: {error}");
        return Err(Failure::new(Exit::Environment, message)
            .hint("make the registry reachable, or name a mirror with --image-map"));
    }
    terminal::note(&format!(
        "steps use the programs of this machine instead of their images, and can read its files: {unavailable}"
    ));
    Ok(true)
}

/// Fetches the images that the policy allows. The agent later refuses tasks with forbidden images.
///
/// A refused image takes precedence over an unreachable registry.
async fn fetch_all(
    backend: &dyn Backend,
    images: &RequiredImages,
    policy: &Policy,
) -> Result<(), ImageUnavailable> {
    let mut names = images.names.iter().filter(|name| image_is_allowed(&policy.images, name));
    while let Some(name) = names.next() {
        let mut fetch =
            std::pin::pin!(check_image(backend, name, &images.pull_configs, &show_pull));
        let result = match tokio::time::timeout(ANNOUNCEMENT_DELAY, &mut fetch).await {
            Ok(result) => result,
            Err(_) => {
                if !terminal::stderr_is_live() {
                    terminal::note(&format!("pulling {name}"));
                }
                fetch.await
            }
        };
        show_pull("", 0, 0);
        if let Err(ImageUnavailable::Unreachable(_)) = result {
            // Each check can take until its timeout, so the others run at the same time.
            let check = |name| check_image(backend, name, &images.pull_configs, &|_, _, _| {});
            let others = join_all(names.map(String::as_str).map(check)).await;
            let is_refused =
                others.iter().any(|other| matches!(other, Err(ImageUnavailable::Refused)));
            return if is_refused { Err(ImageUnavailable::Refused) } else { result };
        }
        result?;
    }
    Ok(())
}

/// Shows the progress of a pull if stderr is a terminal. An empty text erases it.
fn show_pull(what: &str, done: u64, total: u64) {
    if !terminal::stderr_is_live() {
        return;
    }
    let text = match total {
        0 => what.to_owned(),
        _ => format!("{what}: {} of {}", format_size(done), format_size(total)),
    };
    // The text can contain a registry's error message.
    terminal::show_progress(&text.replace(char::is_control, " "));
}
