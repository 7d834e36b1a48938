//! Fetches the Tasks and Pipelines that the annotations of a PipelineRun refer to. They can be
//! files of the same repository, files of other repositories on its server, or public.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use tenon_engine::resolved::Reference;
use tenon_forge::{Repository, is_same_server};
use tenon_intake::as_code::{FetchedSource, FileProvider, ResolverRequest};
use tenon_replica::replica::ObjectKey;
use tenon_service::references::FetchScope;
use tenon_service::{ReadState as _, StepError, cpu_budget};
use tenon_tekton::load::Source;
use tenon_tekton::v1::{Param, ParamValue};
use tokio::runtime::Handle as Runtime;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::checkout::{Checkout, MAX_FILE_BYTES, Revision};
use super::expansion::ExpansionQuestion;
use super::secrets::find_secret_access;
use super::submit::RunTrigger;
use crate::GitService;

/// The timeout for fetching all Tasks and Pipelines of a run.
pub const FETCH_TIMEOUT: Duration = Duration::from_secs(120);
/// The maximum number of attempts to fetch files from an unresponsive server. With the backoff for
/// webhook deliveries, the attempts span about 17 minutes.
const MAX_ATTEMPTS: u32 = 8;
/// The maximum number of files that the annotations of one run can refer to.
const MAX_FILES: usize = 256;
/// The minimum number of bytes that each request for a file is charged, even if the file is
/// missing.
const REQUEST_BYTES: usize = 16 << 10;
/// The maximum number of commits of other repositories that an event keeps on the disk.
const MAX_CHECKOUTS: usize = 4;

/// The commits of other repositories that the runs of an event share, by URL and revision.
#[derive(Default)]
pub struct OtherCheckouts(Mutex<BTreeMap<(String, String), Checkout>>);

/// Fetches the Tasks and Pipelines that the annotations of a PipelineRun refer to.
pub struct AnnotationFiles<'a> {
    handle: &'a GitService,
    trigger: &'a RunTrigger<'a>,
    /// The timeout for fetching public files.
    timeout: Duration,
    /// The number of files that were requested so far.
    count: Cell<usize>,
    /// The total size of the files that were read so far, in bytes.
    bytes: Cell<usize>,
}

impl FileProvider for AnnotationFiles<'_> {
    /// The message of a temporary error that prevents fetching a file.
    type Error = String;

    fn file(&self, path: &str) -> FetchedSource {
        self.count_file()?;
        match Runtime::current().block_on(self.trigger.checkout.read_file(path)) {
            Ok(Some(text)) => self.count_bytes(Source { name: path.to_owned(), text: text.into() }),
            Ok(None) => Err(("the commit does not contain this file".to_owned(), None)),
            Err(error) => {
                // Git has printed the file, but it was too large.
                if matches!(error, StepError::Permanent(_)) {
                    self.bytes.set(self.bytes.get() + MAX_FILE_BYTES);
                }
                Err((error.to_string(), None))
            }
        }
    }

    fn remote(&self, questions: Vec<ResolverRequest>) -> Result<Vec<FetchedSource>, String> {
        let mut own: Vec<Option<FetchedSource>> = Vec::new();
        for question in &questions {
            own.push(match self.count_file() {
                Err(exceeded) => Some(Err(exceeded)),
                Ok(()) => {
                    let found = Runtime::current().block_on(self.fetch_from_same_server(question));
                    found?.map(|source| self.count_bytes(source))
                }
            });
        }
        let others = questions.into_iter().zip(&own).filter(|(_, own)| own.is_none());
        let others = self.fetch_public(others.map(|(question, _)| question).collect())?;
        let mut others = others.into_iter();
        Ok(own.into_iter().filter_map(|own| own.or_else(|| others.next())).collect())
    }
}

impl<'a> AnnotationFiles<'a> {
    pub fn new(
        handle: &'a GitService,
        trigger: &'a RunTrigger<'a>,
        timeout: Duration,
    ) -> AnnotationFiles<'a> {
        AnnotationFiles { handle, trigger, timeout, count: Cell::new(0), bytes: Cell::new(0) }
    }

    /// Answers a question of the parser that expands the run.
    pub fn answer(&self, question: ExpansionQuestion) -> Value {
        match question {
            ExpansionQuestion::File(path) => json!(self.file(&path)),
            ExpansionQuestion::Remote(requests) => json!(self.remote(requests)),
            ExpansionQuestion::IsStored { kind, name } => {
                let key = ObjectKey::new(&kind, &self.trigger.repository.namespace, &name);
                let found = self.handle.state().and_then(|state| state.stored_object(&key));
                json!(matches!(found, Ok(Some(_))))
            }
        }
    }

    /// Returns the number of bytes that are charged for all files requested so far.
    pub fn read_bytes(&self) -> usize {
        self.bytes.get().max(self.count.get().min(MAX_FILES) * REQUEST_BYTES)
    }

    /// Counts a file before it is read. Fails if the run has exceeded one of its limits.
    fn count_file(&self) -> Result<(), (String, Option<String>)> {
        cpu_budget::remaining_seconds().map_err(|exceeded| (exceeded.to_string(), None))?;
        self.count.set(self.count.get() + 1);
        if self.count.get() > MAX_FILES {
            return Err((format!("the annotations exceed the limit of {MAX_FILES} files"), None));
        }
        self.check_bytes()
    }

    /// Counts the size of a file that was read. Fails if the files are now too large.
    fn count_bytes(&self, source: Source) -> FetchedSource {
        self.bytes.set(self.bytes.get() + source.text.len());
        self.check_bytes().map(|()| source)
    }

    fn check_bytes(&self) -> Result<(), (String, Option<String>)> {
        if self.bytes.get() > MAX_FILE_BYTES {
            let mib = MAX_FILE_BYTES >> 20;
            return Err((format!("the files in annotations exceed the limit of {mib} MiB"), None));
        }
        Ok(())
    }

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
        // A fork chooses the URL, and may only read what its own token allows. SSH would use the keys
        // of this machine.
        let is_fork = !self.trigger.event.is_own_code();
        let is_http = url.starts_with("https://") || url.starts_with("http://");
        let token = repository.token_for_url(url);
        if token.is_none() || !is_same_server(url, &repository.url) || (is_fork && !is_http) {
            return Ok(None);
        }
        let text = async {
            let token = token.map(str::to_owned);
            let mut there = Repository { url: url.clone(), token, ..repository.clone() };
            if repository.app.is_some() && !repository.shared.is_empty() {
                there
                    .token
                    .clone_from(&self.handle.with_token_for_sharing(repository).await?.token);
            }
            let mut checkouts = self.trigger.other_checkouts.0.lock().await;
            let key = (url.clone(), revision.clone());
            let checkout = match checkouts.remove(&key) {
                Some(checkout) => checkout,
                None => {
                    let mut git = self.handle.configure_git(&there).await?;
                    if is_fork {
                        git.isolated_home = Some(self.handle.checkout_dir());
                    }
                    let revision = Revision::named(revision);
                    Checkout::fetch_with(git, self.handle, &there, &revision, None).await?
                }
            };
            let text = checkout.read_file(path).await;
            if checkouts.len() < MAX_CHECKOUTS {
                checkouts.insert(key, checkout);
            }
            text
        };
        match text.await {
            Err(StepError::Temporary(why) | StepError::RateLimited(why, _)) if self.may_retry() => {
                Err(why)
            }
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
            Reference { kind: "Task", resolver: it.resolver.clone(), params, task: None }
        };
        let wanted: Vec<Reference> = questions.iter().map(reference).collect();
        let keys: Vec<String> = wanted.iter().map(Reference::key).collect();
        let RunTrigger { repository, event, .. } = *self.trigger;
        let scope = FetchScope {
            namespace: &repository.namespace,
            secret_access: &find_secret_access(repository, event),
            waiting_run: None,
            deadline: Instant::now() + self.timeout,
            max_bytes: MAX_FILE_BYTES.saturating_sub(self.bytes.get()),
        };
        let fetched = self.handle.cluster.fetch_references(wanted, &scope);
        let fetched = Runtime::current().block_on(fetched);
        let fetched = fetched.map_err(|fault| (fault.to_string(), None)).and_then(|fetched| {
            self.bytes.set(self.bytes.get() + fetched.bytes);
            self.check_bytes().map(|()| fetched)
        });
        if let Some(why) = fetched.as_ref().ok().and_then(|it| it.unavailable_reason.as_ref())
            && self.may_retry()
        {
            return Err(why.clone());
        }
        let text = |(question, key): (ResolverRequest, String)| {
            let answers = &fetched.as_ref().map_err(Clone::clone)?.answers;
            match answers.get(&key).map(|found| &found.text) {
                Some(Ok(text)) => Ok(Source { name: question.name, text: text.as_str().into() }),
                Some(Err(why)) => Err((why.clone(), None)),
                None => Err(("the file was not fetched".to_owned(), None)),
            }
        };
        Ok(questions.into_iter().zip(keys).map(text).collect())
    }
}
