//! Fetches the Tasks and Pipelines that the annotations of a PipelineRun refer to. They can be
//! files of the same repository, files of other repositories on its server, or public.

use std::time::Duration;

use tenon_engine::resolved::Reference;
use tenon_forge::{Event, Repository, is_same_server};
use tenon_intake::as_code::{FetchedSource, FileProvider, ResolverRequest};
use tenon_tekton::load::Source;
use tenon_tekton::v1::{Param, ParamValue};
use tokio::runtime::Handle as Runtime;
use tokio::time::Instant;

use super::StepError;
use super::checkout::Checkout;
use super::submit::RunTrigger;
use crate::node::Handle;
use crate::node::references::FetchedReferences;

/// The timeout for fetching all Tasks and Pipelines of a run.
const FETCH_TIMEOUT: Duration = Duration::from_secs(120);
/// The maximum number of attempts to fetch files from an unresponsive server. With the backoff for
/// webhook deliveries, the attempts span about 17 minutes.
const MAX_ATTEMPTS: u32 = 8;

/// Fetches the Tasks and Pipelines that the annotations of a PipelineRun refer to.
pub struct AnnotationFiles<'a> {
    pub handle: &'a Handle,
    pub trigger: &'a RunTrigger<'a>,
}

impl FileProvider for AnnotationFiles<'_> {
    /// The message of a temporary error that prevents fetching a file.
    type Error = String;

    fn file(&self, path: &str) -> FetchedSource {
        match Runtime::current().block_on(self.trigger.checkout.read_file(path)) {
            Ok(Some(text)) => Ok(Source { name: path.to_owned(), text: text.into() }),
            Ok(None) => Err(("the commit does not contain this file".to_owned(), None)),
            Err(error) => Err((error.to_string(), None)),
        }
    }

    fn remote(&self, questions: Vec<ResolverRequest>) -> Result<Vec<FetchedSource>, String> {
        let own =
            questions.iter().map(|it| Runtime::current().block_on(self.fetch_from_same_server(it)));
        let own = own.collect::<Result<Vec<Option<Source>>, String>>()?;
        let others = questions.into_iter().zip(&own).filter(|(_, own)| own.is_none());
        let others = self.fetch_public(others.map(|(question, _)| question).collect())?;
        let mut others = others.into_iter();
        let text = |own: Option<Source>| own.map(Ok).or_else(|| others.next());
        Ok(own.into_iter().filter_map(text).collect())
    }
}

impl AnnotationFiles<'_> {
    /// Fetches a file from another repository on the same server, with the access token of this
    /// repository. `None` if the file is not there or cannot be accessed in this way.
    async fn fetch_from_same_server(
        &self,
        question: &ResolverRequest,
    ) -> Result<Option<Source>, String> {
        let repository = self.trigger.repository;
        let param = |name: &str| question.params.get(name).filter(|_| question.resolver == "git");
        let [Some(url), Some(revision), Some(path)] = ["url", "revision", "pathInRepo"].map(param)
        else {
            return Ok(None);
        };
        if repository.token.is_none() || !is_same_server(url, &repository.url) {
            return Ok(None);
        }
        let is_commit = revision.len() >= 40 && revision.bytes().all(|it| it.is_ascii_hexdigit());
        let commit = if is_commit { revision.clone() } else { String::new() };
        let event = Event { commit, target_branch: revision.clone(), ..Event::default() };
        let there = Repository { url: url.clone(), ..repository.clone() };
        let checkout_dir = self.handle.shared.options.data_dir.join("checkouts");
        let text = async {
            Checkout::fetch(&checkout_dir, &there, &event, None).await?.read_file(path).await
        };
        match text.await {
            Err(StepError::Temporary(why)) if self.may_retry() => Err(why),
            text => {
                let source =
                    |text: String| Source { name: question.name.clone(), text: text.into() };
                Ok(text.ok().flatten().map(source))
            }
        }
    }

    /// Returns whether the files should be fetched again later after a temporary error.
    fn may_retry(&self) -> bool {
        self.trigger.delivery.tries < MAX_ATTEMPTS
    }

    /// Fetches public files without credentials.
    fn fetch_public(&self, questions: Vec<ResolverRequest>) -> Result<Vec<FetchedSource>, String> {
        let reference = |it: &ResolverRequest| {
            let param = |(name, text): (&String, &String)| Param {
                name: name.clone(),
                value: ParamValue::String(text.clone()),
            };
            let params = it.params.iter().map(param).collect();
            Reference { kind: "Task", resolver: it.resolver.to_owned(), params, task: None }
        };
        let wanted: Vec<Reference> = questions.iter().map(reference).collect();
        let keys: Vec<String> = wanted.iter().map(Reference::key).collect();
        let namespace = &self.trigger.repository.namespace;
        let fetched =
            self.handle.fetch_references(wanted, &[], namespace, Instant::now() + FETCH_TIMEOUT);
        let fetched = Runtime::current().block_on(fetched);
        if let Ok(FetchedReferences { unavailable_reason: Some(why), .. }) = &fetched
            && self.may_retry()
        {
            return Err(why.clone());
        }
        let text = |(question, key): (ResolverRequest, String)| match &fetched {
            Err(fault) => Err((fault.to_string(), None)),
            Ok(found) => match found.answers.get(&key).map(|found| &found.text) {
                Some(Ok(text)) => Ok(Source { name: question.name, text: text.as_str().into() }),
                Some(Err(why)) => Err((why.clone(), None)),
                None => Err(("the file was not fetched".to_owned(), None)),
            },
        };
        Ok(questions.into_iter().zip(keys).map(text).collect())
    }
}
