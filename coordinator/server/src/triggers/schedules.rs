//! API operations for schedules, which start runs at certain times.

use axum::http::HeaderName;
use tenon_engine::Time;
use tenon_engine::origin::Starter;
use tenon_fault::{Fault, Result, codes};
use tenon_forge::hash;
use tenon_git::repositories::StartRequest;
use tenon_proto::control::v1::{
    AddScheduleRequest, GetScheduleRequest, ListSchedulesRequest, ListSchedulesResponse,
    PauseScheduleRequest, RemoveScheduleRequest, RemoveScheduleResponse, Run, Schedule,
    StartScheduleRequest, SubmitRequest,
};
use tenon_query::fields;
use tenon_replica::command::LARGEST_OBJECT;
use tenon_schedule::{
    Declaration, ListenerPost, Overlap, RepositorySource, Schedule as StoredSchedule,
    ScheduleAction,
};
use tenon_service::object_keys::{SCHEDULE, schedule_key};
use tenon_service::origins::check_namespace;
use tenon_service::{ObjectChange, blocking};
use tenon_tekton::names::is_subdomain;

use crate::access::now;
use crate::api::{Api, RequestContext};

/// Maximum size of a new schedule in bytes. The rest of a stored object is reserved for the run and
/// the message of its latest start.
const MAX_SCHEDULE_BYTES: usize = LARGEST_OBJECT - (16 << 10);

fn check_schedule_size(schedule: &StoredSchedule) -> Result<()> {
    let bytes = serde_json::to_vec(schedule).map_err(Fault::internal)?.len();
    if bytes <= MAX_SCHEDULE_BYTES {
        return Ok(());
    }
    let message = format!("the schedule has {bytes} bytes, but the limit is {MAX_SCHEDULE_BYTES}");
    Err(Fault::new(codes::TOO_LARGE_OBJECT, message)
        .hint("store large Tasks in the cluster, and refer to them by name"))
}

/// Fails if a file of a repository declares the schedule.
fn check_is_not_declared(schedule: &StoredSchedule) -> Result<()> {
    let StoredSchedule { name, source: Some(source), declaration: Some(declaration), .. } =
        schedule
    else {
        return Ok(());
    };
    let message = format!(
        "the schedule {name} is declared in {} of the repository {}",
        declaration.file, source.repository
    );
    Err(Fault::new(codes::CONFLICT_SCHEDULE_DECLARED, message)
        .hint(format!(
            "change the annotation tenon.dev/schedule in this file on the main branch, or run \
             `tenon schedules pause {name}`"
        ))
        .field("name"))
}

impl Api {
    /// Adds a schedule, replacing any schedule with the same name.
    ///
    /// If the request has no name, one is derived from the file. In that case, an existing schedule
    /// is only replaced if it came from the same file.
    pub async fn add_schedule(
        &self,
        mut request: AddScheduleRequest,
        context: RequestContext,
    ) -> Result<Schedule> {
        let post = parse_post(&request)?;
        let source = self.find_schedule_source(&mut request, &context).await?;
        let namespace = context.caller.resolve_namespace(&request.namespace);
        let namespace = fields::namespace(&namespace)?.to_owned();
        context.caller.check_namespace(&namespace)?;
        let of_file = || {
            let file = request.files.first().map(|it| it.name.as_str()).unwrap_or_default();
            let last = file.rsplit('/').next().unwrap_or_default();
            last.split('.').next().unwrap_or_default().to_lowercase()
        };
        let name = match (&*request.name, &source) {
            ("", None) if post.is_some() => request.listener.clone(),
            ("", None) => of_file(),
            ("", Some(source)) => format!("{}-{}", source.repository, source.pipeline),
            (name, _) => name.to_owned(),
        };
        if !is_subdomain(&name) || name.len() > 63 {
            // The names of declared schedules are invalid for all others, so they never collide.
            if let Ok((known, _)) = self.find_schedule(&namespace, &name, &context).await {
                check_is_not_declared(&known)?;
            }
            let message = format!("{name:?} is not a valid name for a schedule");
            return Err(Fault::new(codes::INVALID_SCHEDULE, message)
                .hint(
                    "choose a name with --name; use at most 63 lower-case letters, digits, \
                     dashes and dots",
                )
                .field("name"));
        }
        context.caller.add_audit_detail(format!("schedule {namespace}/{name}"));
        let time = now();
        let schedule = StoredSchedule {
            name: name.clone(),
            namespace: namespace.clone(),
            cron: request.cron.clone(),
            zone: request.zone.clone(),
            files: request.files.iter().map(|it| (it.name.clone(), it.text.clone())).collect(),
            params: request.params.iter().map(|it| (it.name.clone(), it.value.clone())).collect(),
            source,
            origin: post.as_ref().map_or_else(|| request.origin.clone(), describe_post),
            post,
            overlap: parse_overlap(&request.overlap)?,
            catches_up: match &*request.missed {
                "" | "skip" => false,
                "once" => true,
                other => {
                    let message = format!("unknown value {other:?} for missed; use skip or once");
                    return Err(Fault::new(codes::INVALID_MISSED, message).field("missed"));
                }
            },
            created_ms: time,
            done_ms: time,
            ..StoredSchedule::default()
        };
        check_schedule_size(&schedule)?;
        match schedule.check() {
            Ok(Some(_)) => {}
            Ok(None) => {
                let message = format!("the schedule {:?} never matches any time", request.cron);
                return Err(Fault::new(codes::INVALID_CRON, message).field("cron"));
            }
            Err(why) => {
                return Err(Fault::new(codes::INVALID_CRON, why)
                    .hint(
                        "for example, \"0 3 * * *\" with the time zone Europe/Berlin means 3:00 \
                         every night",
                    )
                    .field("cron"));
            }
        }
        // The files are checked now, so that errors are found immediately and not at the first
        // scheduled time.
        let submit = SubmitRequest {
            files: request.files,
            params: request.params,
            namespace: namespace.clone(),
            ..SubmitRequest::default()
        };
        if let Some(post) = &schedule.post {
            self.barrier(&context).await?;
            self.git.create_scheduled_delivery(&schedule, post, "").await?;
        } else if schedule.source.is_none() {
            check_namespace(&self.check(submit, &context).await?, &namespace)?;
        }
        let key = schedule_key(&namespace, &name);
        let known = self.read_stored::<StoredSchedule>(key.clone()).await?;
        // Files of different projects often have the same name.
        if let Some((known, _)) = &known
            && request.name.is_empty()
            && known.has_other_origin(&schedule)
        {
            let message =
                format!("the schedule {name:?} already exists for another file: {}", known.origin);
            return Err(Fault::new(codes::CONFLICT_SCHEDULE_EXISTS, message)
                .hint(format!(
                    "choose another name with --name, or replace this schedule with --name {name}"
                ))
                .field("name"));
        }
        let version = known.map_or(0, |(_, version)| version);
        self.write_stored(key, &schedule, version, &context).await?;
        Ok(schedule_message(&schedule))
    }

    /// Checks the pipeline that a new schedule follows, and sets the namespace and the origin in the
    /// request. Returns `None` if the request names no repository.
    async fn find_schedule_source(
        &self,
        request: &mut AddScheduleRequest,
        context: &RequestContext,
    ) -> Result<Option<RepositorySource>> {
        if request.repository.is_empty()
            && request.git_ref.is_empty()
            && request.pipeline.is_empty()
        {
            return Ok(None);
        }
        if request.repository.is_empty() || !request.files.is_empty() {
            let message =
                "a schedule needs either files, or a repository with its branch and pipeline";
            return Err(Fault::new(codes::INVALID_SCHEDULE, message).field("repository"));
        }
        let (repository, _) = self.find_repository(&request.repository, context).await?;
        if !request.namespace.is_empty() && request.namespace != repository.namespace {
            let message = format!(
                "the repository {} belongs to the namespace {}",
                repository.name, repository.namespace
            );
            return Err(Fault::new(codes::INVALID_NAMESPACE, message)
                .hint("omit the namespace if you specify a repository")
                .field("namespace"));
        }
        let fetch = self.git.fetch_revision(&repository, &request.git_ref);
        let revision = self.before_deadline(context, fetch).await?;
        let is_operator = context.caller.is_operator_of(&repository.namespace);
        let start = StartRequest {
            pipeline: request.pipeline.clone(),
            params: request
                .params
                .iter()
                .map(|param| (param.name.clone(), param.value.clone()))
                .collect(),
            is_operator,
            starter: Starter::default(),
            key: None,
        };
        let pipeline = revision.check_request(&start)?;
        self.before_deadline(context, self.git.check_params_of_submitter(&revision, &start))
            .await?;
        request.namespace = repository.namespace;
        request.origin =
            format!("{pipeline} in {} of the repository {}", revision.git_ref(), repository.name);
        Ok(Some(RepositorySource {
            repository: repository.name,
            git_ref: if request.git_ref.is_empty() { String::new() } else { revision.git_ref() },
            pipeline,
            is_from_operator: is_operator,
        }))
    }

    /// Starts a run of a schedule now. The run counts as the previous run at the next planned time.
    pub async fn start_schedule(
        &self,
        request: StartScheduleRequest,
        context: RequestContext,
    ) -> Result<Run> {
        let (schedule, _) = self.find_schedule(&request.namespace, &request.name, &context).await?;
        let run =
            self.before_deadline(&context, self.git.start_schedule(&schedule, None)).await?.run;
        context.caller.add_audit_detail(format!("run {}", run.id));
        let key = schedule_key(&schedule.namespace, &schedule.name);
        while let Some((mut current, version)) =
            self.read_stored::<StoredSchedule>(key.clone()).await?
            // A schedule that has replaced this one must not cancel its run.
            && current.created_ms == schedule.created_ms
        {
            current.run = Some(run.id.clone());
            current.message.clear();
            // The run has started, so an error must not make the client start another one.
            let stored = self.write_stored(key.clone(), &current, version, &context).await;
            if !stored.is_err_and(|fault| fault.code() == codes::CONFLICT_OBJECT_CHANGED) {
                break;
            }
        }
        Ok(run)
    }

    /// Lists the schedules that the caller may see.
    pub async fn list_schedules(
        &self,
        request: ListSchedulesRequest,
        context: RequestContext,
    ) -> Result<ListSchedulesResponse> {
        let wanted = request.namespace;
        if !wanted.is_empty() {
            context.caller.check_namespace(fields::namespace(&wanted)?)?;
        }
        self.barrier(&context).await?;
        let wanted = Some(wanted).filter(|namespace| !namespace.is_empty());
        let all = self.read_accessible(SCHEDULE, wanted, &context.caller).await?;
        blocking(move || {
            Ok(ListSchedulesResponse { schedules: all.iter().map(schedule_message).collect() })
        })
        .await
    }

    pub async fn get_schedule(
        &self,
        request: GetScheduleRequest,
        context: RequestContext,
    ) -> Result<Schedule> {
        let (schedule, _) = self.find_schedule(&request.namespace, &request.name, &context).await?;
        Ok(schedule_message(&schedule))
    }

    /// Removes a schedule. Runs that the schedule has already started are not affected.
    pub async fn remove_schedule(
        &self,
        request: RemoveScheduleRequest,
        context: RequestContext,
    ) -> Result<RemoveScheduleResponse> {
        let (schedule, _) = self.find_schedule(&request.namespace, &request.name, &context).await?;
        check_is_not_declared(&schedule)?;
        let key = schedule_key(&schedule.namespace, &schedule.name);
        let change = ObjectChange { key, content: None, expected: None };
        self.change_object(change, &context).await?;
        Ok(RemoveScheduleResponse {})
    }

    /// Pauses or resumes a schedule.
    pub async fn pause_schedule(
        &self,
        request: PauseScheduleRequest,
        context: RequestContext,
    ) -> Result<Schedule> {
        let (mut schedule, version) =
            self.find_schedule(&request.namespace, &request.name, &context).await?;
        if schedule.paused && request.resume {
            schedule.done_ms = schedule.done_ms.max(now());
        }
        schedule.paused = !request.resume;
        let key = schedule_key(&schedule.namespace, &schedule.name);
        self.write_stored(key, &schedule, version, &context).await?;
        Ok(schedule_message(&schedule))
    }

    async fn find_schedule(
        &self,
        namespace: &str,
        name: &str,
        context: &RequestContext,
    ) -> Result<(StoredSchedule, u64)> {
        let namespace = context.caller.resolve_namespace(namespace);
        let namespace = fields::namespace(&namespace)?;
        context.caller.add_audit_detail(format!("schedule {namespace}/{name}"));
        context.caller.check_namespace(namespace)?;
        self.barrier(context).await?;
        let key = schedule_key(namespace, name);
        let found =
            if key.is_sound() { self.read_stored::<StoredSchedule>(key).await? } else { None };
        found.ok_or_else(|| {
            let message = format!("schedule {name:?} does not exist in namespace {namespace}");
            Fault::new(codes::NOT_FOUND_SCHEDULE, message)
                .hint("`tenon schedules list` lists all schedules")
                .field("name")
        })
    }
}

/// Returns the request that a new schedule posts, or `None` if it names no listener.
fn parse_post(request: &AddScheduleRequest) -> Result<Option<ListenerPost>> {
    let AddScheduleRequest { listener, body, headers, .. } = request;
    if listener.is_empty() && body.is_empty() && headers.is_empty() {
        return Ok(None);
    }
    let has_own_run =
        !request.files.is_empty() || !request.repository.is_empty() || !request.params.is_empty();
    if listener.is_empty() || has_own_run {
        let message = "a schedule with a body needs a listener, and cannot have files, a repository or params";
        return Err(Fault::new(codes::INVALID_SCHEDULE, message).field("listener"));
    }
    let parse_header = |header: &String| match header.split_once(':') {
        Some((name, value)) if HeaderName::try_from(name).is_ok() => {
            Ok((name.to_owned(), value.trim().to_owned()))
        }
        // The text can be a token.
        _ => Err(Fault::new(codes::INVALID_SCHEDULE, "a header is not in the form `Name: value`")
            .field("headers")),
    };
    Ok(Some(ListenerPost {
        listener: listener.clone(),
        headers: headers.iter().map(parse_header).collect::<Result<_>>()?,
        body: if body.is_empty() { "{}".to_owned() } else { body.clone() },
    }))
}

/// Returns the origin of a schedule that posts, so that it does not replace one with another body.
fn describe_post(post: &ListenerPost) -> String {
    format!("the body {:.8} for the listener {}", hash(post.body.as_bytes()), post.listener)
}

fn parse_overlap(text: &str) -> Result<Overlap> {
    Ok(match text {
        "" | "skip" => Overlap::Skip,
        "allow" => Overlap::Allow,
        "replace" => Overlap::Replace,
        other => {
            let message =
                format!("unknown value {other:?} for overlap; use skip, allow or replace");
            return Err(Fault::new(codes::INVALID_OVERLAP, message).field("overlap"));
        }
    })
}

fn schedule_message(it: &StoredSchedule) -> Schedule {
    let next = match it.due(now()) {
        Ok(ScheduleAction::Wait(next)) => next,
        Ok(ScheduleAction::Run(now)) => Some(now),
        _ => None,
    };
    let overlap = match it.overlap {
        Overlap::Allow => "allow",
        Overlap::Skip => "skip",
        Overlap::Replace => "replace",
    };
    let source = it.source.clone().unwrap_or_default();
    let Declaration { file, problem, .. } = it.declaration.clone().unwrap_or_default();
    Schedule {
        file,
        repository: source.repository,
        git_ref: source.git_ref,
        pipeline: source.pipeline,
        listener: it.post.as_ref().map(|post| post.listener.clone()).unwrap_or_default(),
        name: it.name.clone(),
        namespace: it.namespace.clone(),
        cron: it.cron.clone(),
        zone: if it.zone.is_empty() { "UTC".to_owned() } else { it.zone.clone() },
        overlap: overlap.to_owned(),
        missed: if it.catches_up { "once" } else { "skip" }.to_owned(),
        paused: it.paused,
        next_at: next.map(|next| Time(next).to_string()),
        last_run: it.run.clone().unwrap_or_default(),
        message: if problem.is_empty() { it.message.clone() } else { problem },
        created_at: Time(it.created_ms).to_string(),
    }
}
