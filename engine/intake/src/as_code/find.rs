//! Finds the Tasks and Pipelines to which the annotations of Pipelines-as-Code refer, and adds them
//! to the user's files.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{
    Bundle, Diagnostic, Document, MAX_YAML_SIZE, Severity, Source, load, remove_objects,
};
use tenon_tekton::object::Object;

use super::annotations::{AnnotationError, key};
use super::choose::annotations;
use super::named::{AnnotationReference, ObjectLocation, named, place};
use crate::codes;

/// The result of fetching a file: its content, or an error message with an optional hint.
pub type FetchedSource = Result<Source, (String, Option<String>)>;

/// A request to a Tekton resolver, which fetches a Task or Pipeline from a remote source.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ResolverRequest {
    /// The text with which the annotation refers to the Task or Pipeline.
    pub name: String,
    /// The name of the Tekton resolver, such as `http`.
    pub resolver: String,
    /// The params of the resolver, such as the URL of the object.
    pub params: BTreeMap<String, String>,
}

/// Provides the files with the Tasks and Pipelines to which annotations refer.
pub trait FileProvider {
    /// An error that makes all remote requests impossible.
    type Error;

    /// Reads a file of the Git repository. The path is relative to the root of the repository.
    fn file(&self, path: &str) -> FetchedSource;

    /// Fetches Tasks and Pipelines from remote sources. The results have the same order as the
    /// requests.
    fn remote(&self, questions: Vec<ResolverRequest>) -> Result<Vec<FetchedSource>, Self::Error>;
}

/// A Task or Pipeline that was found for a reference in an annotation.
#[derive(Clone)]
struct FoundObject {
    kind: &'static str,
    name: String,
    source: Source,
}

/// The Tasks and Pipelines to which the annotations of the runs refer.
#[derive(Clone)]
pub struct AnnotationObjects {
    /// The Tasks and Pipelines found for each run. If two have the same name, the first takes
    /// precedence.
    runs: Vec<(String, Vec<FoundObject>)>,
    /// Errors about Tasks and Pipelines that were not found.
    pub missing: Vec<Diagnostic>,
    /// The errors in `missing` for which the user's files define an object with the same name. A run
    /// that ignores such an error would use this object.
    pub shadowed: Vec<Diagnostic>,
    /// The total size of the YAML values in the files that were loaded.
    pub yaml_size: usize,
}

/// An error indicating that two runs use different Tasks or Pipelines with the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConflictingObjects {
    /// An error message with the kind and name of the Task or Pipeline.
    pub message: String,
    /// The name of one of the two runs.
    pub run: String,
}

/// A reference to a Task or Pipeline in an annotation, and the document that contains it.
struct LocatedReference<'d> {
    document: &'d Document,
    named: AnnotationReference,
    place: ObjectLocation,
}

/// Finds the Tasks and Pipelines to which annotations refer.
pub struct AnnotationResolver<'a, L> {
    /// Tekton's feature flags.
    pub flags: &'a FeatureFlags,
    /// Provides the content of the files to which annotations refer.
    pub library: &'a L,
    /// Replaces the placeholders in a file after it was fetched.
    pub fill: &'a dyn Fn(&Source) -> Source,
}

/// The files that were fetched so far, and the messages about missing ones.
#[derive(Default)]
struct FetchState {
    texts: Vec<(ObjectLocation, FetchedSource)>,
    missing: Vec<Diagnostic>,
    shadowed: Vec<Diagnostic>,
    /// The total size of the values in the files that were loaded for the current run.
    yaml_size: usize,
    /// The total size of the YAML values in the files that were loaded for all runs.
    total_yaml_size: usize,
}

impl<L: FileProvider> AnnotationResolver<'_, L> {
    /// Finds all Tasks and Pipelines referenced by annotations, both on the runs and on their
    /// Pipelines.
    pub fn find(&self, bundle: &Bundle) -> Result<AnnotationObjects, L::Error> {
        let mut state = FetchState::default();
        let runs: Vec<&Document> = bundle.of_kind("PipelineRun").collect();
        let wanted =
            runs.iter().map(|run| collect_references(run, None, &mut state.missing)).collect();
        let run_objects = self.fetch(bundle, wanted, &mut state)?;
        let pipelines = runs
            .iter()
            .zip(&run_objects)
            .map(|(run, found)| self.find_pipeline(bundle, run, found));
        let pipelines: Vec<_> = pipelines.collect();
        let wanted = pipelines.iter().map(|found| {
            let Some((beside, document)) = found else { return Vec::new() };
            let mut references =
                collect_references(document, beside.as_deref(), &mut state.missing);
            references.retain(|reference| reference.named.kind == "Task");
            references
        });
        let wanted = wanted.collect();
        let pipeline_objects = self.fetch(bundle, wanted, &mut state)?;
        let runs = runs.iter().zip(run_objects).zip(pipeline_objects).map(
            |((run, mut found), pipeline_objects)| {
                // Objects of the run have priority over those of its Pipeline.
                found.extend(pipeline_objects);
                let mut seen = BTreeSet::new();
                found.retain(|it| seen.insert((it.kind, it.name.clone())));
                (run.name().to_owned(), found)
            },
        );
        Ok(AnnotationObjects {
            runs: runs.collect(),
            missing: state.missing,
            shadowed: state.shadowed,
            yaml_size: state.total_yaml_size,
        })
    }

    /// Returns the Pipeline that a run uses. If an annotation refers to the Pipeline, its location
    /// is returned too.
    fn find_pipeline<'b>(
        &self,
        bundle: &'b Bundle,
        run: &Document,
        found: &[FoundObject],
    ) -> Option<(Option<String>, Cow<'b, Document>)> {
        let Object::PipelineRun(object) = &run.object else { return None };
        let name = &object.spec.pipeline_ref.as_ref()?.name;
        match found.iter().find(|it| it.kind == "Pipeline" && it.name == *name) {
            Some(it) => {
                let loaded = load(std::slice::from_ref(&it.source), self.flags);
                let document = loaded.bundle.find("Pipeline", name)?.clone();
                Some((Some(it.source.name.clone()), Cow::Owned(document)))
            }
            None => Some((None, Cow::Borrowed(bundle.find("Pipeline", name)?))),
        }
    }

    /// Fetches the Tasks and Pipelines that each run references.
    fn fetch(
        &self,
        bundle: &Bundle,
        references: Vec<Vec<LocatedReference<'_>>>,
        state: &mut FetchState,
    ) -> Result<Vec<Vec<FoundObject>>, L::Error> {
        let mut questions: Vec<(ObjectLocation, ResolverRequest)> = Vec::new();
        for reference in references.iter().flatten() {
            let is_known = state.texts.iter().any(|(place, _)| *place == reference.place)
                || questions.iter().any(|(place, _)| *place == reference.place);
            match &reference.place {
                _ if is_known => {}
                ObjectLocation::File(path) => {
                    state.texts.push((reference.place.clone(), self.library.file(path)));
                }
                ObjectLocation::Remote(resolver, params) => {
                    let (name, params) = (reference.named.text.clone(), params.clone());
                    questions.push((
                        reference.place.clone(),
                        ResolverRequest { name, resolver: (*resolver).to_owned(), params },
                    ));
                }
            }
        }
        if !questions.is_empty() {
            let (places, questions): (Vec<ObjectLocation>, Vec<ResolverRequest>) =
                questions.into_iter().unzip();
            state.texts.extend(places.into_iter().zip(self.library.remote(questions)?));
        }
        let each = |references: Vec<LocatedReference<'_>>| {
            state.yaml_size = 0;
            let found: Vec<FoundObject> = references
                .iter()
                .filter_map(|reference| self.find_object(bundle, reference, state))
                .collect();
            state.total_yaml_size += state.yaml_size;
            found
        };
        Ok(references.into_iter().map(each).collect())
    }

    fn find_object(
        &self,
        bundle: &Bundle,
        reference: &LocatedReference<'_>,
        state: &mut FetchState,
    ) -> Option<FoundObject> {
        let (_, text) = state.texts.iter().find(|(place, _)| *place == reference.place)?;
        let text = text.clone();
        let object = text.and_then(|it| self.load_object(reference, &it, &mut state.yaml_size));
        let (why, help) = match object {
            Ok(found) => return Some(found),
            Err(why) => why,
        };
        let AnnotationReference { kind, key: annotation, text } = &reference.named;
        let name = guess_name(text);
        let is_shadowed = bundle.find(kind, name).is_some();
        let remedy =
            || format!("to use the {kind} \"{name}\" of your files, remove this reference");
        let help = help.or_else(|| is_shadowed.then(remedy));
        let path = key(annotation);
        let message = format!("cannot fetch {kind} {text}: {why}");
        let found = reference.document.diagnostic(codes::ANNOTATION_MISSING, message, path.clone());
        let span = reference.document.locate_in(&path, text);
        let found = Diagnostic { span, help, ..found };
        if !state.missing.contains(&found) {
            state.shadowed.extend(is_shadowed.then(|| found.clone()));
            state.missing.push(found);
        }
        None
    }

    /// Loads a file with the Task or Pipeline to which an annotation refers, and adds the size of its
    /// values to `yaml_size`.
    fn load_object(
        &self,
        reference: &LocatedReference<'_>,
        source: &Source,
        yaml_size: &mut usize,
    ) -> Result<FoundObject, (String, Option<String>)> {
        if *yaml_size >= MAX_YAML_SIZE.as_usize() {
            let why = format!(
                "the values of the files in annotations exceed the limit of {MAX_YAML_SIZE}"
            );
            return Err((why, None));
        }
        let source = (self.fill)(source);
        let loaded = load(std::slice::from_ref(&source), self.flags);
        *yaml_size += loaded.yaml_size;
        let kind = reference.named.kind;
        let object = loaded.bundle.of_kind(kind).next().map(|it| it.name().to_owned());
        match object {
            Some(name) => Ok(FoundObject { kind, name, source }),
            None => {
                let fault = loaded.diagnostics.iter().find(|it| it.severity == Severity::Error);
                let why = fault.map_or_else(
                    || format!("the file does not contain a {kind}"),
                    |fault| format!("{} (line {})", fault.message, fault.span.line),
                );
                Err((why, None))
            }
        }
    }
}

/// Guesses the name of a Task or Pipeline from the name of its package or file.
pub(super) fn guess_name(text: &str) -> &str {
    let name = text.rsplit('/').next().unwrap_or(text);
    name.split([':', '.', '?']).next().unwrap_or(name)
}

/// Returns whether a warning about a missing Task or Pipeline duplicates an error already reported
/// for the annotation that references it.
pub fn is_explained(lacking: &Diagnostic, missing: &[Diagnostic]) -> bool {
    let Some((_, lacking_name)) = &lacking.missing else { return false };
    missing.iter().any(|found| {
        let written = found.span.start as usize..found.span.end as usize;
        let name = guess_name(found.source.text.get(written).unwrap_or_default());
        // A run has only one Pipeline, so the name of its file does not matter.
        let is_same_pipeline = found.path == key("pipeline")
            && found.source == lacking.source
            && lacking.path.ends_with("pipelineRef.name");
        is_same_pipeline || lacking_name == name
    })
}

/// Collects the references to Tasks and Pipelines in the annotations of a document.
fn collect_references<'d>(
    document: &'d Document,
    beside: Option<&str>,
    missing: &mut Vec<Diagnostic>,
) -> Vec<LocatedReference<'d>> {
    let named = named(annotations(document)).unwrap_or_else(|fault: AnnotationError| {
        missing.push(fault.locate(document, Severity::Error));
        Vec::new()
    });
    // Each reference parses its file, so repeated ones are omitted.
    let mut references: Vec<LocatedReference<'d>> = Vec::new();
    for named in named {
        let place = place(&named, beside);
        if !references.iter().any(|it| it.place == place && it.named.kind == named.kind) {
            references.push(LocatedReference { document, named, place });
        }
    }
    references
}

impl AnnotationObjects {
    /// Adds the fetched Tasks and Pipelines to the user's files, replacing any local definitions
    /// with the same name.
    pub fn over(
        self,
        sources: &[Source],
        bundle: &Bundle,
    ) -> Result<Vec<Source>, ConflictingObjects> {
        let mut found: Vec<(&str, &FoundObject)> = Vec::new();
        for (run, own) in &self.runs {
            for it in own {
                let known = found.iter().find(|(_, at)| (at.kind, &at.name) == (it.kind, &it.name));
                match known {
                    Some((other, at)) if at.source.text != it.source.text => {
                        return Err(conflict(it, other, run));
                    }
                    Some(_) => {}
                    None => found.push((run, it)),
                }
            }
        }
        let mut replaced = Vec::new();
        for (run, it) in &found {
            let Some(document) = bundle.find(it.kind, &it.name) else { continue };
            let has_it = |own: &[FoundObject]| {
                own.iter().any(|at| (at.kind, &at.name) == (it.kind, &it.name))
            };
            if let Some((other, _)) = self.runs.iter().find(|(_, own)| !has_it(own)) {
                return Err(conflict(it, run, other));
            }
            replaced.push(document);
        }
        let rest = |source: &Source| {
            let here = replaced.iter().filter(|document| *document.source == *source);
            remove_objects(source, &here.map(|document| document.root.span).collect::<Vec<_>>())
        };
        let mut all: Vec<Source> = sources.iter().map(rest).collect();
        for (_, it) in found {
            if !all.contains(&it.source) {
                all.push(it.source.clone());
            }
        }
        Ok(all)
    }

    /// Returns the fetched Tasks and Pipelines that are not already defined in the user's files.
    pub fn beside(self, bundle: &Bundle) -> Vec<Source> {
        let mut seen = BTreeSet::new();
        let all = self.runs.into_iter().flat_map(|(_, found)| found);
        let lacking = all.filter(|it| {
            bundle.find(it.kind, &it.name).is_none() && seen.insert((it.kind, it.name.clone()))
        });
        lacking.map(|it| it.source).collect()
    }
}

fn conflict(it: &FoundObject, one: &str, other: &str) -> ConflictingObjects {
    let FoundObject { kind, name, .. } = it;
    let message = format!(
        "the runs {one} and {other} use different objects of kind {kind} with the name \"{name}\""
    );
    ConflictingObjects { message, run: one.to_owned() }
}
