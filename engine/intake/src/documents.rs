//! Loads and validates documents. The rules are in the crate `tekton` and in the crates for single
//! features.

use tenon_tekton::budget::{Budget, Exceeded};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{
    self, Bundle, Diagnostic, LoadResult, Severity, Source, is_for_pipelines_as_code,
};
use tenon_tekton::{
    annotations, ignored, references, suspicious_text, task_variables, unknown_variables, validate,
};

use super::{as_code, checkout};

/// The YAML documents of a request, after they were loaded and validated.
#[derive(Clone, Debug, Default)]
pub struct LoadedDocuments {
    /// The YAML documents that were loaded successfully.
    pub bundle: Bundle,
    /// The errors and warnings about the documents.
    pub diagnostics: Vec<Diagnostic>,
}

impl LoadedDocuments {
    pub fn has_errors(&self) -> bool {
        self.diagnostics.iter().any(|found| found.severity == Severity::Error)
    }

    /// Returns the names of all objects of a kind, such as `Task`, in the documents.
    pub(super) fn names(bundle: &Bundle, kind: &str) -> Vec<String> {
        bundle.of_kind(kind).map(|document| document.name().to_owned()).collect()
    }
}

/// Loads and validates the YAML documents of a request.
pub fn check(sources: &[Source], flags: &FeatureFlags) -> LoadedDocuments {
    check_loaded(load::load(sources, flags), sources, flags, &Budget::new())
}

/// Like [`check`], for callers that validate many parts of one request.
pub(super) fn check_within(
    sources: &[Source],
    flags: &FeatureFlags,
    budget: &Budget,
) -> Result<LoadedDocuments, Exceeded> {
    Ok(check_loaded(load_within(sources, flags, budget)?, sources, flags, budget))
}

/// Loads documents, such as a fetched Task, and charges their size to `budget`. The shared budget
/// limits the total size if one request loads many documents separately.
pub(super) fn load_within(
    sources: &[Source],
    flags: &FeatureFlags,
    budget: &Budget,
) -> Result<LoadResult, Exceeded> {
    budget.check()?;
    let loaded = load::load(sources, flags);
    budget.charge_size(loaded.yaml_size + loaded.objects_size)?;
    Ok(loaded)
}

fn check_loaded(
    mut loaded: LoadResult,
    sources: &[Source],
    flags: &FeatureFlags,
    budget: &Budget,
) -> LoadedDocuments {
    if is_for_pipelines_as_code(sources) {
        loaded.bundle.documents.iter_mut().for_each(as_code::allow_long_name);
    }
    let mut diagnostics = loaded.diagnostics;
    diagnostics.extend(validate::check_within(&loaded.bundle.documents, flags, budget));
    diagnostics.extend(references::check(&loaded.bundle));
    let mut suspicious = suspicious_text::check(&loaded.bundle.documents);
    let mut errors = unknown_variables::check(&loaded.bundle.documents);
    errors.extend(task_variables::check(&loaded.bundle.documents, budget));
    for mut error in errors {
        // The error replaces the warning about the same text, which may know the right variable.
        let is_same = |it: &mut Diagnostic| it.span == error.span && it.source == error.source;
        let warning = suspicious.extract_if(.., is_same).last();
        let helps = [warning.and_then(|it| it.help), error.help.take()];
        let help = helps.into_iter().flatten().collect::<Vec<_>>().join("; ");
        diagnostics.push(Diagnostic { help: (!help.is_empty()).then_some(help), ..error });
    }
    diagnostics.extend(suspicious);
    diagnostics.extend(ignored::check(&loaded.bundle.documents));
    diagnostics.extend(tenon_builtin::check(&loaded.bundle.documents, flags, budget));
    diagnostics.extend(as_code::check(&loaded.bundle.documents));
    diagnostics.extend(checkout::check(&loaded.bundle.documents));
    diagnostics.extend(annotations::check(&loaded.bundle.documents));
    diagnostics.extend(tenon_steps::check(&loaded.bundle.documents));
    diagnostics.extend(tenon_engine::task_cache::check(&loaded.bundle.documents));
    LoadedDocuments { bundle: loaded.bundle, diagnostics }
}
