//! Applies the stored settings of Tekton to reruns, which are not prepared from their files again.

use tenon_engine::{RunObject, Submission};
use tenon_fault::Result;
use tenon_service::settings::{keep_restrictions, stored_flags};
use tenon_tekton::taskrun::merge_pod_templates;

use crate::Handle;

impl Handle {
    /// Adds the restrictions and the default podTemplate that were stored since a run has started.
    pub(crate) async fn renew_settings(&self, submission: &mut Submission) -> Result<()> {
        let stored = stored_flags(self.as_cluster()).await?;
        let template = match &mut submission.run {
            RunObject::PipelineRun(run) => &mut run.spec.task_run_template.pod_template,
            RunObject::TaskRun(run) => &mut run.spec.pod_template,
        };
        let default = stored.defaults.default_pod_template.clone();
        *template = merge_pod_templates(template.take(), default);
        keep_restrictions(&mut submission.flags, stored)
    }
}
