//! API operations for retention, which decides how long ended runs are kept.

use std::ops::ControlFlow;

use tenon_engine::{RunId, Time};
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::{
    GetRetentionRequest, PastRun, PinRunRequest, PinnedRun, RetentionPolicy, RetentionRule,
    SetRetentionRequest, SkippedTime as ShownTime, StayingRun, TestRetentionRequest,
    TestRetentionResponse, UnpinRunRequest, UnpinRunResponse,
};
use tenon_query::fields;
use tenon_replica::command::{Retain, RetentionChange};
use tenon_replica::retention::rules::{Pin, Rule, check};
use tenon_replica::retention::skipped::{SKIPPED_TIME, SkippedTime};
use tenon_service::{ObjectChange, blocking, stored};

use crate::access::now;
use crate::api::{Api, RequestContext};

/// Maximum number of runs that a response about retention contains.
const MAX_LISTED_RUNS: usize = 1000;
/// Maximum length of the reason for pinning a run, in characters.
const MAX_MESSAGE_LENGTH: usize = 1000;

impl Api {
    /// Returns the retention rules and the pinned runs.
    pub async fn get_retention(
        &self,
        _: GetRetentionRequest,
        context: RequestContext,
    ) -> Result<RetentionPolicy> {
        self.barrier(&context).await?;
        let (agreed, usual) = self.node.retention().await?;
        let seconds = |ms: i64| u64::try_from(ms / 1000).unwrap_or_default();
        Ok(RetentionPolicy {
            rules: agreed.rules.iter().map(rule_message).collect(),
            pinned: agreed.pinned.iter().map(|(run, pin)| pinned_run_message(*run, pin)).collect(),
            keep_runs: usual.runs as u64,
            keep_seconds: usual.age_ms.map(seconds),
            skipped: self.skipped_times().await?.iter().map(skipped_time_message).collect(),
        })
    }

    /// Replaces the retention rules. A request can also confirm that the clock of the cluster is
    /// correct after it has jumped forward.
    pub async fn set_retention(
        &self,
        request: SetRetentionRequest,
        context: RequestContext,
    ) -> Result<RetentionPolicy> {
        if request.confirm_time {
            context.caller.add_audit_detail("confirmed the time");
            self.confirm_time(&context).await?;
        } else {
            let rules = parse_rules(request.rules)?;
            context.caller.add_audit_detail(format!("{} rules", rules.len()));
            self.retain(RetentionChange::Rules(rules), &context).await?;
        }
        self.get_retention(GetRetentionRequest {}, context).await
    }

    async fn skipped_times(&self) -> Result<Vec<SkippedTime>> {
        let mut all = stored::all::<SkippedTime>(self.node.clone(), SKIPPED_TIME, None).await?;
        all.sort_by_key(|skipped| skipped.from);
        Ok(all)
    }

    /// Confirms that a forward jump of the cluster's clock was genuine. Until it is confirmed, the
    /// skipped time does not count towards the age of runs.
    async fn confirm_time(&self, context: &RequestContext) -> Result<()> {
        self.barrier(context).await?;
        let node = self.node.clone();
        let find = move || {
            let mut keys = Vec::new();
            node.visit_stored_objects(SKIPPED_TIME, None, &mut |object| {
                keys.push(object.key);
                ControlFlow::Continue(())
            })?;
            Ok(keys)
        };
        for key in self.before_deadline(context, blocking(find)).await? {
            let change = ObjectChange { key, content: None, expected: None };
            match self.change_object(change, context).await {
                // Somebody else has confirmed it at the same time.
                Err(fault) if !fault.code().starts_with("not-found/") => return Err(fault),
                _ => {}
            }
        }
        Ok(())
    }

    /// Performs a dry run of the given retention rules and returns the runs that they would delete.
    /// If the request lists run IDs instead, returns the listed runs that cannot be deleted.
    pub async fn test_retention(
        &self,
        request: TestRetentionRequest,
        context: RequestContext,
    ) -> Result<TestRetentionResponse> {
        if !request.runs.is_empty() {
            let runs = request.runs.iter().map(|run| fields::run_id(run)).collect::<Result<_>>()?;
            self.barrier(&context).await?;
            let stay =
                self.before_deadline(&context, self.node.undeletable_runs(runs)).await?.into_iter();
            let stay = stay.map(|(run, code)| StayingRun { run: run.to_string(), code }).collect();
            return Ok(TestRetentionResponse { stay, ..TestRetentionResponse::default() });
        }
        let given = parse_rules(request.rules)?;
        if request.current && !given.is_empty() {
            let message = "the request can contain rules or select the current rules, but not both";
            return Err(Fault::new(codes::INVALID_RETENTION, message).field("current"));
        }
        self.barrier(&context).await?;
        let rules = match request.current {
            true => self.node.retention().await?.0.rules,
            false => given,
        };
        let expired = self.node.expired_runs(rules, MAX_LISTED_RUNS);
        let (count, past) = self.before_deadline(&context, expired).await?;
        let past = past.into_iter().map(|(run, why)| PastRun { run: Some(run), why }).collect();
        Ok(TestRetentionResponse { past, count, stay: Vec::new() })
    }

    /// Pins a run, so that the retention rules do not delete it.
    pub async fn pin_run(
        &self,
        request: PinRunRequest,
        context: RequestContext,
    ) -> Result<PinnedRun> {
        let run = fields::run_id(&request.run)?;
        if request.message.chars().count() > MAX_MESSAGE_LENGTH {
            let message = format!(
                "the reason for pinning the run has more than {MAX_MESSAGE_LENGTH} characters"
            );
            return Err(Fault::new(codes::INVALID_MESSAGE, message).field("message"));
        }
        self.check_run_access(&context, run).await?;
        let (by, _) = context.caller.name_and_roles();
        let pin = Pin { time: Time(now()), by, message: request.message };
        self.retain(RetentionChange::Pin { run, pin: pin.clone() }, &context).await?;
        Ok(pinned_run_message(run, &pin))
    }

    /// Unpins a run, so that the retention rules apply to it again.
    pub async fn unpin_run(
        &self,
        request: UnpinRunRequest,
        context: RequestContext,
    ) -> Result<UnpinRunResponse> {
        let run = fields::run_id(&request.run)?;
        self.check_run_access(&context, run).await?;
        self.retain(RetentionChange::Unpin { run }, &context).await?;
        Ok(UnpinRunResponse {})
    }

    async fn retain(&self, change: RetentionChange, context: &RequestContext) -> Result<()> {
        self.perform(Retain { time: Time(now()), change }, context).await
    }
}

fn parse_rules(rules: Vec<RetentionRule>) -> Result<Vec<Rule>> {
    let milliseconds =
        |seconds: u64| i64::try_from(seconds).unwrap_or(i64::MAX).saturating_mul(1000);
    let rule = |rule: RetentionRule| Rule {
        name: rule.name,
        namespaces: rule.namespaces,
        pipelines: rule.pipelines,
        labels: rule.labels,
        status: rule.status,
        keep: rule.keep,
        per: rule.per,
        age_ms: rule.keep_seconds.map(milliseconds),
        bytes: rule.keep_bytes,
    };
    let rules: Vec<Rule> = rules.into_iter().map(rule).collect();
    check(&rules)?;
    Ok(rules)
}

fn rule_message(rule: &Rule) -> RetentionRule {
    let rule = rule.clone();
    RetentionRule {
        name: rule.name,
        namespaces: rule.namespaces,
        pipelines: rule.pipelines,
        labels: rule.labels,
        status: rule.status,
        keep: rule.keep,
        per: rule.per,
        keep_seconds: rule.age_ms.map(|ms| u64::try_from(ms / 1000).unwrap_or_default()),
        keep_bytes: rule.bytes,
    }
}

fn skipped_time_message(skipped: &SkippedTime) -> ShownTime {
    ShownTime { from: skipped.from.to_string(), to: skipped.to.to_string() }
}

fn pinned_run_message(run: RunId, pin: &Pin) -> PinnedRun {
    let Pin { time, by, message } = pin.clone();
    PinnedRun { run: run.to_string(), time: time.to_string(), by, message }
}
