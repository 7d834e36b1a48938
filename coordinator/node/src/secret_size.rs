//! Limits the cost of masking the Secrets of a run.
//!
//! The leader builds the search index for masking in its own process. A parser builds the same index
//! first, so that only Secrets within its limits reach the leader.

use serde::{Deserialize, Serialize};
use tenon_fault::{Fault, Result, codes};
use tenon_intake::RunMaterials;
use tenon_service::blocking;
use tenon_service::parser::{Job, JobLimits, NoQuestion, SMALL_JOB, Worker};
use tenon_tekton::mask::Masker;

use crate::Handle;

/// Maximum number of lines and entries in all Secrets of a run. Each is masked in many encodings.
const MAX_SECRET_PARTS: usize = 20_000;

/// The parser job that counts the lines and entries in a run's Secrets. Up to [`MAX_SECRET_PARTS`],
/// it also builds the search index for masking, to check that this stays within the job's limits.
#[derive(Serialize, Deserialize)]
pub(crate) struct MeasureSecrets(RunMaterials);

impl Job for MeasureSecrets {
    const NAME: &str = "measure-secrets";
    const INPUT: &str = "the Secrets of the run";
    const LIMITS: JobLimits = SMALL_JOB;
    type Question = NoQuestion;
    type Output = usize;

    #[expect(clippy::disallowed_methods, reason = "this runs in a parser")]
    fn execute(self, _: &Worker) -> usize {
        let count = self.0.count_parts_to_mask(MAX_SECRET_PARTS);
        if count <= MAX_SECRET_PARTS {
            let values = [self.0.values_to_mask(), self.0.values_behind_approval()].concat();
            std::hint::black_box(Masker::new(values.iter().map(String::as_bytes)));
        }
        count
    }
}

impl Handle {
    /// Fails if masking the Secrets of a run would need too much time or memory.
    pub(crate) async fn check_secret_size(&self, materials: &RunMaterials) -> Result<()> {
        if materials.values_to_mask().is_empty() && materials.values_behind_approval().is_empty() {
            return Ok(());
        }
        let (handle, job) = (self.clone(), MeasureSecrets(materials.clone()));
        let count = blocking(move || handle.shared.parsers.run(&job, &mut NoQuestion::answer));
        let count = count.await?;
        if count <= MAX_SECRET_PARTS {
            return Ok(());
        }
        let message = format!(
            "the Secrets of the run have {count} lines and entries; the limit is {MAX_SECRET_PARTS}"
        );
        Err(Fault::new(codes::TOO_LARGE_SECRETS, message)
            .hint("move data that is not confidential to a ConfigMap"))
    }
}
