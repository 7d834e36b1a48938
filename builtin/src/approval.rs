//! The custom task `Approval`, which waits until enough people have approved it.

use std::collections::BTreeMap;

use serde_json::Value;
use tenon_engine::Time;
use tenon_tekton::pipelinerun::TENON_API_VERSION;

use crate::fields::{FieldError, TaskFields, texts};
use crate::when::TaskTime;

/// The prefix that marks a role in the list of approvers, such as `role:operator`.
pub const ROLE_PREFIX: &str = "role:";
/// The maximum length of each text in an [`OpenApproval`], in bytes.
const MAX_TEXT_BYTES: usize = 4096;

/// The settings of an approval task: who can answer, and how many answers are needed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApprovalConditions {
    /// The names of people and roles (`role:operator`) that can answer. If the list is empty,
    /// everyone can.
    approvers: Vec<String>,
    /// The number of approvals after which the task succeeds.
    approvals: u32,
    /// The number of rejections after which the task fails. With 0, rejections have no effect.
    rejections: u32,
    /// The time at which the task fails if it has not been approved. `None` means that there is no
    /// limit.
    deadline: Option<TaskTime>,
    /// The question that the approvers see.
    message: String,
}

/// The approval or rejection of a task by one person.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApprovalDecision<'a> {
    /// The name of the person who answered.
    pub by: &'a str,
    /// The roles of the person who answered.
    pub roles: &'a [String],
    /// The time of the answer.
    pub time: Time,
    /// `true` for an approval, `false` for a rejection.
    pub approved: bool,
    /// A comment on the decision, which can be empty.
    pub message: &'a str,
}

/// The state of an approval task: waiting, approved or refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApprovalState {
    /// The task is still waiting for answers.
    Open {
        /// Tells users which answers are still missing.
        message: String,
        /// The time at which the task fails if it has not been approved.
        until: Option<Time>,
    },
    /// The task is approved, because enough people have approved it.
    Approved {
        /// The names of the approvers in the order of their answers.
        by: Vec<String>,
        /// The time of the last approval.
        at: Time,
        /// The comments of the approvers, one in each line.
        message: String,
    },
    /// Enough people have rejected the task, or the deadline has passed.
    Refused {
        /// A short reason in CamelCase, as in a Kubernetes condition.
        reason: &'static str,
        /// A message for users about why the task was refused.
        message: String,
    },
}

impl ApprovalConditions {
    /// Parses the fields of an approval task.
    ///
    /// # Errors
    /// Returns all invalid fields.
    pub fn parse(task_fields: &TaskFields) -> Result<ApprovalConditions, Vec<FieldError>> {
        let mut fields = task_fields.read();
        let approvers = fields.take("approvers", |value| {
            let approvers = texts(value)?;
            match approvers.iter().any(|it| it.trim_start_matches(ROLE_PREFIX).trim().is_empty()) {
                true => Err("the name of an approver is empty".to_owned()),
                false => Ok(approvers),
            }
        });
        let approvals = fields.number("approvals");
        let approval = ApprovalConditions {
            approvers: approvers.unwrap_or_default(),
            approvals: approvals.unwrap_or(1),
            rejections: fields.number("rejections").unwrap_or(1),
            deadline: fields
                .take("deadline", |value| TaskTime::parse(&crate::fields::text(value)?)),
            message: fields.text("message").unwrap_or_default(),
        };
        if approvals == Some(0) {
            fields.add_error(FieldError::new(
                "approvals",
                "must be at least 1: remove the task if it needs no approval",
            ));
        }
        let names = &approval.approvers;
        let is_role = names.iter().any(|it| it.starts_with(ROLE_PREFIX));
        if !names.is_empty() && !is_role && approval.approvals as usize > names.len() {
            let message = format!(
                "must not exceed the number of approvers ({1}): {0}",
                approval.approvals,
                names.len()
            );
            fields.add_error(FieldError::new("approvals", message));
        }
        fields.end().map(|()| approval)
    }

    /// Reads the fields of a CustomRun. Returns `None` if it is not a valid approval task.
    pub fn from_custom_run(custom_run: &Value) -> Option<ApprovalConditions> {
        let tasks = ["customRef", "customSpec"].map(|key| &custom_run["spec"][key]);
        tasks
            .iter()
            .find(|task| task["apiVersion"] == TENON_API_VERSION && task["kind"] == "Approval")?;
        ApprovalConditions::parse(&TaskFields::from_custom_run(custom_run)).ok()
    }

    /// Relaxes the conditions so that one answer from anyone is enough. Used when the task runs on
    /// the user's own machine.
    #[must_use]
    pub fn of_one_person(self) -> ApprovalConditions {
        ApprovalConditions {
            approvers: Vec::new(),
            approvals: 1,
            rejections: self.rejections.min(1),
            ..self
        }
    }

    /// Decides from the answers whether the task is approved, refused or still waiting. The answers
    /// must be in chronological order. `start` is the time when the task started. If someone
    /// answers more than once, only the latest answer counts.
    pub fn decide(
        &self,
        decisions: &[ApprovalDecision<'_>],
        start: Time,
        now: Time,
    ) -> ApprovalState {
        let until = self.deadline.map(|deadline| deadline.to_time(start));
        let mut latest: BTreeMap<&str, (usize, &ApprovalDecision<'_>)> = BTreeMap::new();
        let mut ignored = Vec::new();
        let in_time =
            decisions.iter().filter(|decision| until.is_none_or(|until| decision.time <= until));
        for (at, decision) in in_time.enumerate() {
            if !self.can_decide(decision) {
                ignored.push(decision.by);
                continue;
            }
            latest.insert(decision.by, (at, decision));
            let with_answer = |approved: bool| {
                let mut decisions: Vec<_> =
                    latest.values().filter(|(_, decision)| decision.approved == approved).collect();
                decisions.sort_unstable_by_key(|(at, _)| *at);
                decisions.into_iter().map(|(_, decision)| *decision).collect::<Vec<_>>()
            };
            let (yes, no) = (with_answer(true), with_answer(false));
            if self.rejections > 0 && no.len() >= self.rejections as usize {
                let message = format!("rejected by {}", join_names(&no));
                return ApprovalState::Refused { reason: "Rejected", message };
            }
            if yes.len() >= self.approvals as usize {
                let comments =
                    yes.iter().map(|decision| decision.message).filter(|it| !it.is_empty());
                return ApprovalState::Approved {
                    by: yes.iter().map(|decision| decision.by.to_owned()).collect(),
                    at: decision.time,
                    message: comments.collect::<Vec<_>>().join("\n"),
                };
            }
        }
        if let Some(until) = until.filter(|until| *until <= now) {
            let message = format!(
                "the required approvals were not given before {}",
                until.to_seconds_string()
            );
            return ApprovalState::Refused { reason: "NotApprovedInTime", message };
        }
        let yes = latest
            .values()
            .filter(|(_, decision)| decision.approved)
            .map(|(_, decision)| decision.by);
        let yes: Vec<&str> = yes.collect();
        ApprovalState::Open { message: self.describe_open(&yes, &ignored, until), until }
    }

    /// Returns whether an answer counts: it must come from an approver, and before the deadline.
    /// `start` is the time when the task started.
    pub fn accepts(&self, decision: &ApprovalDecision<'_>, start: Time) -> bool {
        self.can_decide(decision)
            && self.deadline.is_none_or(|deadline| decision.time <= deadline.to_time(start))
    }

    fn can_decide(&self, decision: &ApprovalDecision<'_>) -> bool {
        self.admits(decision.by, decision.roles)
    }

    /// Returns whether a person with these roles can answer.
    pub fn admits(&self, name: &str, roles: &[String]) -> bool {
        self.approvers.is_empty() || is_approver(&self.approvers, name, roles)
    }

    /// Returns the time at which the task fails if it has not been approved.
    pub fn deadline(&self) -> Option<TaskTime> {
        self.deadline
    }

    /// Describes the people who can answer. Returns `None` if everyone can.
    pub fn describe_approvers(&self) -> Option<String> {
        (!self.approvers.is_empty()).then(|| describe_approvers(&self.approvers))
    }

    fn describe_open(&self, yes: &[&str], ignored: &[&str], until: Option<Time>) -> String {
        let mut text = String::new();
        if !self.message.is_empty() {
            let message = self.message.trim();
            let is_sentence = message.ends_with(['?', '!', '.', ':']);
            text = format!("{message}{} ", if is_sentence { "" } else { ":" });
        }
        text.push_str(&match self.approvals {
            1 => "waits for approval".to_owned(),
            several => format!("waits for {several} approvals"),
        });
        if let Some(approvers) = self.describe_approvers() {
            text.push_str(&format!(" by {approvers}"));
        }
        if !yes.is_empty() {
            text.push_str(&format!("; approved by {}", yes.join(" and ")));
        }
        if let Some(until) = until {
            text.push_str(&format!("; the deadline is {}", until.to_seconds_string()));
        }
        if let Some(last) = ignored.last() {
            text.push_str(&format!(
                "; the answer of {last} does not count: {last} is not an approver"
            ));
        }
        text
    }
}

/// The question and the approvers of an approval task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenApproval {
    /// The question that the approvers see. Empty if the task has none.
    pub question: String,
    /// The people and roles that can answer, such as `ana or any operator`. `None` if everyone can.
    pub approvers: Option<String>,
}

impl OpenApproval {
    /// Reads the fields of a CustomRun. Returns `None` if it is not a valid approval task.
    pub fn from_custom_run(custom_run: &Value) -> Option<OpenApproval> {
        let conditions = ApprovalConditions::from_custom_run(custom_run)?;
        let shorten = |text: &str| text[..text.floor_char_boundary(MAX_TEXT_BYTES)].to_owned();
        Some(OpenApproval {
            question: shorten(conditions.message.trim().trim_end_matches(':')),
            approvers: conditions.describe_approvers().as_deref().map(shorten),
        })
    }
}

/// Returns whether a list of people and roles contains a person with these roles.
pub fn is_approver(approvers: &[String], name: &str, roles: &[String]) -> bool {
    approvers.iter().any(|approver| match approver.strip_prefix(ROLE_PREFIX) {
        Some(required) => roles.iter().any(|role| role == required),
        None => approver == name,
    })
}

/// Describes a list of people and roles, as in `ana or any operator`.
pub fn describe_approvers(approvers: &[String]) -> String {
    let names = approvers.iter().map(|name| match name.strip_prefix(ROLE_PREFIX) {
        Some(role) => format!("any {role}"),
        None => name.clone(),
    });
    names.collect::<Vec<_>>().join(" or ")
}

fn join_names(decisions: &[&ApprovalDecision<'_>]) -> String {
    let one = |decision: &&ApprovalDecision<'_>| match decision.message {
        "" => decision.by.to_owned(),
        message => format!("{} ({message})", decision.by),
    };
    decisions.iter().map(one).collect::<Vec<_>>().join(" and ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn approval(fields: &Value) -> Result<ApprovalConditions, Vec<FieldError>> {
        ApprovalConditions::parse(&TaskFields::from_custom_run(
            &json!({"spec": {"customSpec": {"spec": fields}}}),
        ))
    }

    fn decision(by: &str, time: i64, approved: bool) -> ApprovalDecision<'_> {
        ApprovalDecision { by, roles: &[], time: Time(time), approved, message: "" }
    }

    fn decide(fields: &Value, decisions: &[ApprovalDecision<'_>], now: i64) -> ApprovalState {
        approval(fields).unwrap().decide(decisions, Time(0), Time(now))
    }

    #[test]
    fn the_latest_answer_of_each_approver_counts() {
        let fields =
            json!({"approvers": ["ana", "ben", "cleo"], "approvals": 2, "message": "Deploy?"});
        let mut decisions =
            vec![decision("ana", 1, true), decision("ana", 2, true), decision("dan", 3, true)];
        let ApprovalState::Open { message, until: None } = decide(&fields, &decisions, 9) else {
            panic!()
        };
        assert_eq!(
            message,
            "Deploy? waits for 2 approvals by ana or ben or cleo; approved by ana; the answer of dan does not count: dan is not an approver"
        );
        decisions.push(ApprovalDecision { message: "fine", ..decision("cleo", 4, true) });
        let approved = ApprovalState::Approved {
            by: vec!["ana".into(), "cleo".into()],
            at: Time(4),
            message: "fine".into(),
        };
        assert_eq!(decide(&fields, &decisions, 9), approved);
        // Answers after the task has been approved have no effect.
        decisions.push(decision("ana", 5, false));
        assert_eq!(decide(&fields, &decisions, 9), approved);
    }

    #[test]
    fn the_question_and_the_approvers_are_read_from_the_custom_run() {
        let read = |api_version: &str, kind: &str, fields: &Value| {
            let task = json!({"apiVersion": api_version, "kind": kind, "spec": fields});
            OpenApproval::from_custom_run(&json!({"spec": {"customSpec": task}}))
        };
        let several =
            json!({"approvers": ["ana", "role:operator"], "approvals": 2, "message": "Go:"});
        let long = "x".repeat(MAX_TEXT_BYTES);
        for (fields, question, approvers) in [
            (json!({}), "", None),
            (json!({"message": "Who waits for v2?"}), "Who waits for v2?", None),
            (json!({"approvers": ["a; waits for b"]}), "", Some("a; waits for b")),
            (json!({"message": format!("{long}y")}), &long, None),
            (several, "Go", Some("ana or any operator")),
        ] {
            let found = read(TENON_API_VERSION, "Approval", &fields).unwrap();
            assert_eq!((&*found.question, found.approvers.as_deref()), (question, approvers));
        }
        assert_eq!(read(TENON_API_VERSION, "Wait", &json!({})), None);
        assert_eq!(read("example.org/v1", "Approval", &json!({})), None);
    }

    #[test]
    fn enough_rejections_end_the_task() {
        let no = [ApprovalDecision { message: "not on Friday", ..decision("ben", 1, false) }];
        let ApprovalState::Refused { reason, message } = decide(&json!({}), &no, 9) else {
            panic!()
        };
        assert_eq!((reason, &*message), ("Rejected", "rejected by ben (not on Friday)"));
        for rejections in [0, 2] {
            let fields = json!({"rejections": rejections});
            assert!(matches!(decide(&fields, &no, 9), ApprovalState::Open { .. }));
            // People can change their answers.
            let decisions = [no[0].clone(), decision("ben", 2, true)];
            assert!(matches!(decide(&fields, &decisions, 9), ApprovalState::Approved { .. }));
        }
    }

    #[test]
    fn approvers_can_be_roles_or_a_single_person() {
        let fields = json!({"approvers": "role:operator", "approvals": "2"});
        let roles = ["viewer".to_owned(), "operator".to_owned()];
        let decisions = [
            ApprovalDecision { roles: &roles, ..decision("ana", 1, true) },
            decision("ben", 2, true),
        ];
        let ApprovalState::Open { message, .. } = decide(&fields, &decisions, 9) else { panic!() };
        assert!(
            message.ends_with("by any operator; approved by ana; the answer of ben does not count: ben is not an approver"),
            "{message}"
        );
        let alone = approval(&fields).unwrap().of_one_person();
        let verdict = alone.decide(&decisions[1..], Time(0), Time(9));
        assert!(matches!(verdict, ApprovalState::Approved { .. }));
    }

    #[test]
    fn answers_after_the_deadline_do_not_count() {
        let fields = json!({"deadline": "1s"});
        let late = [decision("ana", 1001, true)];
        assert_eq!(
            decide(&fields, &late, 1001),
            ApprovalState::Refused {
                reason: "NotApprovedInTime",
                message: "the required approvals were not given before 1970-01-01T00:00:01Z".into()
            }
        );
        // The result does not depend on the time of the evaluation.
        let early = [decision("ana", 1000, true)];
        assert!(matches!(decide(&fields, &early, 5000), ApprovalState::Approved { .. }));
        let ApprovalState::Open { until, .. } = decide(&fields, &[], 0) else { panic!() };
        assert_eq!(until, Some(Time(1000)));
    }

    #[test]
    fn invalid_fields_are_rejected() {
        let errors = |fields: Value| {
            let errors = approval(&fields).unwrap_err();
            errors.into_iter().map(|it| format!("{}: {}", it.field, it.message)).collect::<Vec<_>>()
        };
        assert_eq!(
            errors(json!({"approvals": 0}))[0],
            "approvals: must be at least 1: remove the task if it needs no approval"
        );
        assert_eq!(
            errors(json!({"approvers": ["a"], "approvals": 2})),
            ["approvals: must not exceed the number of approvers (1): 2"]
        );
        assert_eq!(
            errors(json!({"approver": ["a"], "rejections": "x", "approvers": ["role:"]})),
            [
                "approvers: the name of an approver is empty",
                "rejections: \"x\" is not a valid number",
                "approver: unknown field \"approver\""
            ]
        );
    }
}
