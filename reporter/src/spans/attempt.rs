//! The span of an attempt, and the spans for its preparation, its containers and its end.

use tenon_engine::event::Status;
use tenon_engine::report::{Transfer, WorkspaceUse};
use tenon_engine::{AttemptId, Event, Kind, Time};

use super::attributes::{
    RunContext, add_attempt, add_hosts, add_outcome, add_task, add_test_counts, has_failed,
    result_name,
};
use super::gaps::find_gaps;
use super::span::{Interval, Span};

/// The data about the current attempt of a task that its spans need.
#[derive(Debug, Default)]
pub(super) struct AttemptTrace {
    /// The times of the steps that have run.
    steps: Vec<Interval>,
}

impl AttemptTrace {
    /// Takes an event of the running attempt. Returns a span if the event ends a step or a sidecar.
    pub fn add(&mut self, context: &RunContext, event: &Event) -> Option<Span> {
        match event.kind {
            Kind::StepEnd => {
                let span = container_span(context, event, "tenon.step")?;
                if !matches!(event.status, Some(Status::NotRun | Status::Skipped)) {
                    self.steps.push(span.interval());
                }
                Some(span)
            }
            Kind::SidecarEnd => container_span(context, event, "tenon.sidecar"),
            _ => None,
        }
    }

    /// Returns the span of the attempt that `event` ends, followed by those of its parts.
    pub fn finish(self, context: &RunContext, event: &Event) -> Vec<Span> {
        let Some(id) = attempt_id(event) else { return Vec::new() };
        let interval = Interval::ending_at(event.time, event.duration_ms.unwrap_or(0));
        let mut attempt = context.span(id.span_id(), &format!("attempt {}", id.attempt), interval);
        attempt.parent = Some(id.run.task_span_id(&id.task_run));
        attempt.follows = (id.placement > 1)
            .then(|| AttemptId { placement: id.placement - 1, ..id.clone() }.span_id());
        add_task(&mut attempt, event);
        add_attempt(&mut attempt, event);
        add_outcome(&mut attempt, event);
        add_test_counts(&mut attempt, event);
        add_hosts(&mut attempt, event);
        context.add_details(&mut attempt);

        let mut spans = match event.placement {
            Some(_) => self.agent_parts(context, &attempt, event),
            None => self.custom_task_parts(context, &attempt, event),
        };
        spans.insert(0, attempt);
        spans
    }

    /// Returns the spans for the time before, between and after the steps.
    fn agent_parts(&self, context: &RunContext, attempt: &Span, event: &Event) -> Vec<Span> {
        let whole = attempt.interval();
        let steps = || self.steps.iter().map(|step| step.limit_to(whole));
        let prepared_at = event.prepared.as_ref().map_or(whole.end, |prepared| {
            Interval::starting_at(whole.start, prepared.duration_ms).limit_to(whole).end
        });
        let first_step = steps().map(|step| step.start).min().unwrap_or(prepared_at);
        let last_step = steps().map(|step| step.end).max().unwrap_or(prepared_at);
        let before = Interval { start: whole.start, end: first_step };
        let after = Interval { start: last_step, end: whole.end };
        let gaps = find_gaps(whole, steps());
        let is_gap = |part: Interval| {
            part.duration_ms() > 0 && gaps.iter().any(|gap| part.limit_to(*gap) == part)
        };

        let mut spans = Vec::new();
        let mut prepare = context.part(attempt, "prepare", before);
        if self.steps.is_empty() && has_failed(event) {
            add_outcome(&mut prepare, event);
        }
        let parts = preparation_parts(context, &prepare, event);
        if is_gap(before) || !parts.is_empty() {
            spans.extend(with_gaps(context, prepare, parts, "set up steps"));
        }
        for gap in
            gaps.iter().map(|gap| gap.limit_to(Interval { start: first_step, end: last_step }))
        {
            if gap.duration_ms() > 0 {
                spans.push(context.part(attempt, "start next step", gap));
            }
        }
        let finish = context.part(attempt, "finish", after);
        let parts = finish_parts(context, &finish, event, whole.start);
        if is_gap(after) || !parts.is_empty() {
            spans.extend(with_gaps(context, finish, parts, "clean up"));
        }
        spans
    }

    /// Returns the spans for the time in which a custom task had no step. Its only step begins with
    /// its first line of output.
    fn custom_task_parts(&self, context: &RunContext, attempt: &Span, event: &Event) -> Vec<Span> {
        let name = match event.custom_kind.as_deref() {
            Some("Approval") => "wait for approval",
            Some("Wait") => "wait for condition",
            Some("Run") => "wait for nested run",
            _ => "custom task",
        };
        let assigned = attempt.start.plus_millis(event.queued_ms.unwrap_or(0));
        let mut spans = Vec::new();
        for gap in find_gaps(attempt.interval(), self.steps.iter().copied()) {
            let split = assigned.max(gap.start).min(gap.end);
            let parts = [
                ("wait for executor", Interval { end: split, ..gap }),
                (name, Interval { start: split, ..gap }),
            ];
            let parts = parts.into_iter().filter(|(_, part)| part.duration_ms() > 0);
            spans.extend(parts.map(|(name, part)| context.part(attempt, name, part)));
        }
        spans
    }
}

/// Returns `parent` and its `parts`. If there are any, the time between them gets `gap_name`.
fn with_gaps(
    context: &RunContext,
    parent: Span,
    mut parts: Vec<Span>,
    gap_name: &str,
) -> Vec<Span> {
    if !parts.is_empty() {
        let gaps = find_gaps(parent.interval(), parts.iter().map(Span::interval));
        parts.extend(gaps.into_iter().map(|gap| context.part(&parent, gap_name, gap)));
    }
    parts.insert(0, parent);
    parts
}

/// Returns the spans for restored workspaces, pulled images and cached directories.
fn preparation_parts(context: &RunContext, prepare: &Span, event: &Event) -> Vec<Span> {
    let mut spans = Vec::new();
    // Events only have the durations of transfers. An agent begins an attempt by restoring the
    // workspaces, one after the other.
    let mut start = prepare.start;
    for workspace in &event.workspaces {
        let Some(transfer) = &workspace.restored else { continue };
        let interval = Interval::starting_at(start, transfer.duration_ms);
        spans.push(workspace_span(
            context,
            prepare,
            "restore",
            interval,
            workspace,
            Some(transfer),
        ));
        start = interval.end;
    }
    for (index, pull) in event.prepared.iter().flat_map(|prepared| &prepared.pulls).enumerate() {
        let start = prepare.start.plus_millis(pull.after_ms);
        let interval = Interval::starting_at(start, pull.duration_ms);
        let key = format!("{}:pull:{index}", prepare.span_id);
        let mut span =
            context.part_with_key(prepare, &format!("pull {}", pull.image), interval, &key);
        span.add_text("container.image.name", Some(&pull.image));
        if pull.failed {
            // The message of the attempt names only one image, although several pulls can fail.
            span.fail(
                event.reason.as_deref().filter(|_| has_failed(event)),
                Some("the pull failed"),
            );
        }
        spans.push(span);
    }
    // The cached directories follow, because their owner depends on the images.
    let start = spans.iter().map(|span| span.end).max().unwrap_or(prepare.start);
    for used in &event.directory_caches {
        let interval = Interval::starting_at(start, used.duration_ms);
        let key = format!("{}:cache:{}", prepare.span_id, used.path);
        let mut span = context.part_with_key(prepare, "restore cache", interval, &key);
        span.add_text("tenon.cache.path", Some(&used.path));
        span.add_text("tenon.cache.status", Some(used.status.as_str()));
        span.add_text("tenon.cache.source", used.source.as_ref());
        span.add_text("tenon.cache.miss", used.message.as_ref());
        span.add_number("tenon.cache.bytes", Some(used.bytes));
        span.add_number("tenon.cache.new_bytes", Some(used.new_bytes));
        spans.push(span);
    }
    spans
}

/// Returns the spans for uploaded artifacts and saved workspaces.
fn finish_parts(context: &RunContext, finish: &Span, event: &Event, began: Time) -> Vec<Span> {
    let mut spans = Vec::new();
    if let Some(upload) = &event.artifact_upload {
        let interval =
            Interval::starting_at(began.plus_millis(upload.after_ms), upload.duration_ms);
        let mut span = context.part(finish, "upload artifacts", interval);
        span.add_number("tenon.artifacts.files", Some(upload.files));
        span.add_number("tenon.artifacts.bytes", Some(upload.bytes));
        spans.push(span);
    }
    // An agent ends an attempt by saving the workspaces, one after the other.
    let mut end = finish.end;
    for workspace in event.workspaces.iter().rev() {
        let transfer = workspace.saved.as_ref();
        if transfer.is_none() && workspace.message.is_none() {
            continue;
        }
        let interval = Interval::ending_at(end, transfer.map_or(0, |saved| saved.duration_ms));
        let mut span = workspace_span(context, finish, "save", interval, workspace, transfer);
        if transfer.is_none() {
            span.fail(None, workspace.message.as_deref());
        }
        spans.push(span);
        end = interval.start;
    }
    spans
}

fn workspace_span(
    context: &RunContext,
    parent: &Span,
    action: &str,
    interval: Interval,
    workspace: &WorkspaceUse,
    transfer: Option<&Transfer>,
) -> Span {
    let key = format!("{}:workspace:{}", parent.span_id, workspace.claim);
    let mut span = context.part_with_key(parent, &format!("{action} workspace"), interval, &key);
    span.add_text("tenon.workspace.claim", Some(&workspace.claim));
    span.add_number("tenon.workspace.bytes", transfer.map(|transfer| transfer.bytes));
    span.add_number("tenon.workspace.new_bytes", transfer.map(|transfer| transfer.new_bytes));
    span
}

/// Returns the span of a step or a sidecar. A step that never ran has a span without duration.
fn container_span(context: &RunContext, event: &Event, attribute: &str) -> Option<Span> {
    let name = event.step.as_ref()?;
    let interval = Interval::ending_at(event.time, event.duration_ms.unwrap_or(0));
    let mut span =
        context.span(event.span_id.clone()?, event.display_name.as_ref().unwrap_or(name), interval);
    span.parent = Some(attempt_id(event)?.span_id());
    add_task(&mut span, event);
    add_attempt(&mut span, event);
    add_outcome(&mut span, event);
    span.add_text(attribute, Some(name));
    // In the events of earlier releases, the other steps have a placeholder.
    let has_exited = matches!(event.status, Some(Status::Succeeded | Status::Failed));
    span.add_number("process.exit.code", event.exit_code.filter(|_| has_exited));
    span.add_text("tenon.result", event.status.map(result_name));
    Some(span)
}

fn attempt_id(event: &Event) -> Option<AttemptId> {
    Some(AttemptId {
        run: event.run_id?,
        task_run: event.task_run.clone()?,
        attempt: event.attempt?,
        // Custom tasks have no placement in their events.
        placement: event.placement.unwrap_or(1),
    })
}
