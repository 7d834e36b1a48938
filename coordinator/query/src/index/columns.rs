//! The columns of the index, and the conversion of filters to them.

use std::borrow::Cow;

use tenon_engine::Time;
use tenon_replica::replica::Child;
use tenon_tekton::names::possible_parents;

use super::texts::InternedTexts;
use super::{Index, Row, format_uid, parse_uid};
use crate::filter::{
    Expression, FieldLookup, FieldPath, FilterFunction, FilterVariable, Value, evaluate,
};
use crate::run_facts::{LOG_TYPE, RecordRole, created, type_of};

/// The label with the name of the Pipeline. Tekton adds it to runs and their TaskRuns.
pub(super) const PIPELINE: &str = "tekton.dev/pipeline";
const PIPELINE_RUN: &str = "tekton.dev/pipelineRun";
/// The suffix that is appended to an object's name to form the name of its log record.
const LOG_SUFFIX: &str = "-log";

/// A value that a filter can read from an index row: a column or a precompiled condition.
#[derive(Clone, Debug)]
pub(super) enum IndexColumn {
    /// A field that is not indexed. It is only available from the run's stored documents.
    Unknown,
    Namespace,
    /// The UID of the object.
    Uid,
    /// The UID of the object's log record.
    LogUid,
    /// The name of the Tekton Results `Result` that groups the run's records.
    Result,
    /// The name of the object.
    Name,
    /// The name of the object's log record.
    LogName,
    /// The name of the top-level PipelineRun or TaskRun.
    RunName,
    /// The name of the PipelineRun that has created the object.
    Maker,
    /// The kind of the object.
    Kind,
    /// The Tekton Results data type of the top-level PipelineRun or TaskRun.
    Type,
    Status,
    Reason,
    /// The status of the condition `Succeeded`.
    Condition,
    Created,
    Started,
    Ended,
    Updated,
    /// The Pipeline name from Tekton's pipeline label. Contains the interned ID of the label key.
    Pipeline(u32),
    /// The value of a label. Contains the interned ID of the label key.
    Label(u32),
    /// The full Tekton Results record name of the top-level PipelineRun or TaskRun.
    Record,
    /// Whether the run is a PipelineRun.
    IsPipelineRun(bool),
    /// Whether the object has this name.
    HasName(ExpectedName),
    /// Whether the object's parent PipelineRun has the given name.
    HasMaker(ExpectedName),
    /// Whether the object has this UID.
    HasUid(ExpectedUid),
    /// Whether the object's log record has the given UID.
    HasLogUid(ExpectedUid),
    /// Whether a column equals the string with the given interned ID.
    HasText(SharedText, u32),
}

/// An object name that a filter searches for.
#[derive(Clone, Debug)]
pub(super) struct ExpectedName {
    name: String,
    /// The names of the runs that could be the parent of an object with this name. If `prefix` is
    /// set, any run whose name starts with it is also a candidate.
    possible_parents: Vec<String>,
    prefix: Option<String>,
}

impl ExpectedName {
    fn new(name: &str) -> ExpectedName {
        let (possible_parents, prefix) = possible_parents(name);
        let possible_parents = possible_parents.into_iter().map(str::to_owned).collect();
        ExpectedName { name: name.to_owned(), possible_parents, prefix: prefix.map(str::to_owned) }
    }

    /// Whether a run with the name `run` may have created an object with this name.
    fn can_be_made_by(&self, run: &str) -> bool {
        self.possible_parents.iter().any(|maker| maker == run)
            || self.prefix.as_ref().is_some_and(|prefix| run.starts_with(prefix))
    }
}

/// An object UID that a filter searches for.
#[derive(Clone, Debug)]
pub(super) struct ExpectedUid {
    text: String,
    number: u128,
    /// True if the UID belongs to a top-level run, in which case no child object can match it.
    is_run: bool,
}

/// The object that a filter is evaluated against: the run itself or one of its child objects. For a
/// log record, it is the object that produced the log.
#[derive(Clone, Copy, Debug)]
pub(super) enum Subject<'a> {
    /// The run object.
    Run,
    /// An object that the run has created.
    Child(Child<'a>),
    /// A placeholder for any child object, used when the run's children are not indexed.
    AnyChild,
}

/// A column whose strings are interned, because many rows share the same value.
#[derive(Clone, Copy, Debug)]
pub(super) enum SharedText {
    Namespace,
    Reason,
    Label(u32),
}

/// Binds the field paths of a filter to index columns, so that it can be evaluated against rows.
/// `role` is the type of record being filtered.
pub(super) fn bind_filter(
    expression: &Expression<FieldPath>,
    role: RecordRole,
    index: &Index,
) -> Expression<IndexColumn> {
    let all = |items: &[Expression<FieldPath>]| {
        items.iter().map(|it| bind_filter(it, role, index)).collect()
    };
    let bound = match expression {
        Expression::Literal(value) => return Expression::Literal(value.clone()),
        Expression::Field(field) => return find_column(field, role, &index.texts),
        Expression::List(items) => return Expression::List(all(items)),
        Expression::Call(FilterFunction::Equal, parts) => bind_equality(all(parts), index),
        Expression::Call(function, parts) => Expression::Call(function.clone(), all(parts)),
    };
    simplify(bound)
}

/// Returns the run fields that a filter uses but the index does not contain.
pub(super) fn unindexed_fields(
    expression: &Expression<FieldPath>,
    texts: &InternedTexts,
) -> Vec<String> {
    let mut fields = Vec::new();
    expression.visit_fields(&mut |field| {
        let column = find_column(field, RecordRole::Run, texts);
        let name = field.to_string();
        if matches!(column, Expression::Field(IndexColumn::Unknown)) && !fields.contains(&name) {
            fields.push(name);
        }
    });
    fields
}

/// Rewrites common equality comparisons as faster, specialized conditions.
fn bind_equality(parts: Vec<Expression<IndexColumn>>, index: &Index) -> Expression<IndexColumn> {
    let (column, text) = match &parts[..] {
        [Expression::Field(column), Expression::Literal(Value::Text(text))]
        | [Expression::Literal(Value::Text(text)), Expression::Field(column)] => (column, text),
        _ => return Expression::Call(FilterFunction::Equal, parts),
    };
    let has_text = |which| IndexColumn::HasText(which, text_number(&index.texts, text));
    let never = || Expression::Literal(Value::Bool(false));
    let expected_uid = || {
        let number = parse_uid(text)?;
        Some(ExpectedUid { text: text.to_string(), number, is_run: index.has_uid(number) })
    };
    let condition = match column {
        IndexColumn::Name => IndexColumn::HasName(ExpectedName::new(text)),
        IndexColumn::Maker => IndexColumn::HasMaker(ExpectedName::new(text)),
        IndexColumn::LogName => match text.strip_suffix(LOG_SUFFIX) {
            Some(name) => IndexColumn::HasName(ExpectedName::new(name)),
            None => return never(),
        },
        IndexColumn::Uid => match expected_uid() {
            Some(uid) => IndexColumn::HasUid(uid),
            None => return never(),
        },
        IndexColumn::LogUid => match expected_uid().filter(|uid| !uid.is_run) {
            Some(uid) => IndexColumn::HasLogUid(uid),
            None => return never(),
        },
        IndexColumn::Namespace => has_text(SharedText::Namespace),
        IndexColumn::Reason => has_text(SharedText::Reason),
        IndexColumn::Label(key) => has_text(SharedText::Label(*key)),
        IndexColumn::Type if text == type_of("PipelineRun") => IndexColumn::IsPipelineRun(true),
        IndexColumn::Type if text == type_of("TaskRun") => IndexColumn::IsPipelineRun(false),
        IndexColumn::Type => return never(),
        _ => return Expression::Call(FilterFunction::Equal, parts),
    };
    Expression::Field(condition)
}

/// Folds the constant parts of an expression, so that they are not evaluated for every row.
fn simplify(expression: Expression<IndexColumn>) -> Expression<IndexColumn> {
    struct UnknownRow;
    impl FieldLookup<IndexColumn> for UnknownRow {
        fn value(&self, _: &IndexColumn) -> Value<'_> {
            Value::Unknown
        }
    }
    if let Value::Bool(answer) = evaluate(&expression, &UnknownRow) {
        return Expression::Literal(Value::Bool(answer));
    }
    let (function, mut parts, neutral) = match expression {
        Expression::Call(FilterFunction::And, parts) => (FilterFunction::And, parts, true),
        Expression::Call(FilterFunction::Or, parts) => (FilterFunction::Or, parts, false),
        other => return other,
    };
    let is_neutral = |it: &Expression<IndexColumn>| matches!(it, Expression::Literal(Value::Bool(known)) if *known == neutral);
    parts.retain(|part| !is_neutral(part));
    match parts.pop() {
        Some(only) if parts.is_empty() => only,
        last => Expression::Call(function, parts.into_iter().chain(last).collect()),
    }
}

fn find_column(
    field: &FieldPath,
    role: RecordRole,
    texts: &InternedTexts,
) -> Expression<IndexColumn> {
    let text = |text: &'static str| Expression::Literal(Value::text(text));
    let pipeline = IndexColumn::Pipeline(text_number(texts, PIPELINE));
    let column = match (field.variable, &field.names()[..]) {
        (FilterVariable::Parent, _) | (FilterVariable::Data, ["metadata", "namespace"]) => {
            IndexColumn::Namespace
        }
        (FilterVariable::ResultName | FilterVariable::Uid, _) => IndexColumn::Result,
        (FilterVariable::CreateTime, _) => IndexColumn::Created,
        (FilterVariable::UpdateTime, _) => IndexColumn::Updated,
        (FilterVariable::DataType, _) => match role {
            RecordRole::Run => IndexColumn::Type,
            RecordRole::InnerRun => return text(type_of("PipelineRun")),
            RecordRole::TaskRun => return text(type_of("TaskRun")),
            RecordRole::CustomRun => return text(type_of("CustomRun")),
            RecordRole::Log => return text(LOG_TYPE),
        },
        (FilterVariable::Summary, ["type"]) => IndexColumn::Type,
        (FilterVariable::Summary, ["status"]) => IndexColumn::Status,
        (FilterVariable::Summary, ["start_time"]) => IndexColumn::Started,
        (FilterVariable::Summary, ["end_time"]) => IndexColumn::Ended,
        (FilterVariable::Summary, ["record"]) => IndexColumn::Record,
        (FilterVariable::Annotations, ["object.metadata.name"]) => IndexColumn::RunName,
        (FilterVariable::Annotations, [PIPELINE]) => pipeline,
        (FilterVariable::Name, _) if role == RecordRole::Log => IndexColumn::LogUid,
        (FilterVariable::Name, _) => IndexColumn::Uid,
        (FilterVariable::Data, names) if role == RecordRole::Log => return find_log_column(names),
        (FilterVariable::Data, ["kind"]) => match role {
            RecordRole::InnerRun => return text("PipelineRun"),
            RecordRole::TaskRun => return text("TaskRun"),
            RecordRole::CustomRun => return text("CustomRun"),
            RecordRole::Run | RecordRole::Log => IndexColumn::Kind,
        },
        (FilterVariable::Data, ["metadata", "name"]) => IndexColumn::Name,
        (FilterVariable::Data, ["metadata", "uid"]) => IndexColumn::Uid,
        (FilterVariable::Data, ["metadata", "labels", PIPELINE]) => pipeline,
        (FilterVariable::Data, names) if role == RecordRole::Run => find_run_column(names, texts),
        (FilterVariable::Data, ["metadata", "labels", PIPELINE_RUN]) => IndexColumn::Maker,
        _ => IndexColumn::Unknown,
    };
    Expression::Field(column)
}

/// Returns the interned ID of a string. For an unknown string, returns an ID that matches no row.
pub(super) fn text_number(texts: &InternedTexts, key: &str) -> u32 {
    texts.find(key).unwrap_or(u32::MAX)
}

fn find_run_column(names: &[&str], texts: &InternedTexts) -> IndexColumn {
    match names {
        ["metadata", "creationTimestamp"] => IndexColumn::Created,
        ["metadata", "labels", key] => IndexColumn::Label(text_number(texts, key)),
        ["status", "startTime"] => IndexColumn::Started,
        ["status", "completionTime"] => IndexColumn::Ended,
        ["status", "conditions", "0", "reason"] => IndexColumn::Reason,
        ["status", "conditions", "0", "status"] => IndexColumn::Condition,
        _ => IndexColumn::Unknown,
    }
}

/// Maps a field of a log record to its index column. Returns `null` if log records have no such
/// field.
fn find_log_column(names: &[&str]) -> Expression<IndexColumn> {
    let column = match names {
        ["kind"] => return Expression::Literal(Value::text("Log")),
        ["metadata", "name"] => IndexColumn::LogName,
        ["metadata", "uid"] => IndexColumn::LogUid,
        ["spec", "resource", "kind"] => IndexColumn::Kind,
        ["spec", "resource", "name"] => IndexColumn::Name,
        ["spec", "resource", "uid"] => IndexColumn::Uid,
        ["spec", "resource", "namespace"] => IndexColumn::Namespace,
        []
        | ["apiVersion" | "metadata" | "spec" | "status"]
        | ["spec", "resource" | "type"]
        | ["status", "isStored" | "errorOnStoreMsg" | "isRetryableErr" | "size"] => {
            IndexColumn::Unknown
        }
        _ => return Expression::Literal(Value::Null),
    };
    Expression::Field(column)
}

/// A view of an index row that can resolve the row's interned strings.
pub(super) struct RowView<'a> {
    pub index: &'a Index,
    pub row: &'a Row,
    pub subject: Subject<'a>,
}

impl<'a> RowView<'a> {
    fn text(&self, number: u32) -> &'a str {
        self.index.texts.get(number)
    }

    /// Returns the value of a label. `key` is the interned ID of the label key.
    pub fn label(&self, key: u32) -> Option<&'a str> {
        self.label_number(key).map(|value| self.text(value))
    }

    fn label_number(&self, key: u32) -> Option<u32> {
        self.row.labels.iter().find(|(known, _)| *known == key).map(|(_, value)| *value)
    }

    /// Returns the Pipeline name from the label with the interned key `key`. Falls back to the
    /// run's own Pipeline if the label is missing.
    pub fn pipeline(&self, key: u32) -> Option<&'a str> {
        self.label(key)
            .or_else(|| Some(self.text(self.row.pipeline)).filter(|name| !name.is_empty()))
    }

    pub fn namespace(&self) -> &'a str {
        self.text(self.row.namespace)
    }

    pub fn reason(&self) -> &'a str {
        self.text(self.row.reason)
    }

    fn result(&self) -> String {
        self.index.result_name_of(self.row)
    }

    /// The kind of the run object.
    fn run_kind(&self) -> &'static str {
        if self.row.is_pipeline_run { "PipelineRun" } else { "TaskRun" }
    }

    /// Returns whether the object's parent could be a nested PipelineRun rather than the top-level
    /// run.
    fn has_inner_runs(&self) -> bool {
        let is_child = !matches!(self.subject, Subject::Run);
        is_child && self.index.children(self.row).is_some_and(|all| all.starts_with('P'))
    }

    /// The UID of the object, or `None` if the index does not contain the object.
    fn uid(&self) -> Option<String> {
        match self.subject {
            Subject::Run => Some(format_uid(self.row.uid)),
            Subject::Child(child) => {
                Some(self.row.run.object_uid(child.kind, &child.name.concat()))
            }
            Subject::AnyChild => None,
        }
    }

    fn log_uid(&self) -> Option<String> {
        self.uid().map(|uid| self.row.run.object_uid("Log", &uid))
    }

    /// The name of the object, or `None` if the index does not contain the object.
    fn name(&self) -> Option<Cow<'a, str>> {
        match self.subject {
            Subject::Run => Some(Cow::Borrowed(&self.row.name)),
            Subject::Child(child) => Some(Cow::Owned(child.name.concat())),
            Subject::AnyChild => None,
        }
    }

    fn has_name(&self, expected: &ExpectedName) -> Value<'a> {
        match self.subject {
            Subject::Run => Value::Bool(*expected.name == *self.row.name),
            Subject::Child(child) => Value::Bool(child.has_name(&expected.name)),
            Subject::AnyChild if expected.can_be_made_by(&self.row.name) => Value::Unknown,
            Subject::AnyChild => Value::Bool(false),
        }
    }

    fn has_maker(&self, expected: &ExpectedName) -> Value<'a> {
        let is_run = *expected.name == *self.row.name;
        let is_certain = self.index.children(self.row).is_some() && !self.has_inner_runs();
        match is_certain {
            true => Value::Bool(is_run),
            false if is_run || expected.can_be_made_by(&self.row.name) => Value::Unknown,
            false => Value::Bool(false),
        }
    }

    fn has_uid(&self, expected: &ExpectedUid) -> Value<'a> {
        match self.subject {
            Subject::Run => Value::Bool(self.row.uid == expected.number),
            _ if expected.is_run => Value::Bool(false),
            _ => self.uid().map_or(Value::Unknown, |uid| Value::Bool(uid == expected.text)),
        }
    }
}

/// Rounds a time down to seconds, because the times in objects have no fractions of seconds.
pub(super) fn round_to_seconds(millis: i64) -> i64 {
    millis.div_euclid(1000) * 1000
}

impl<'a> FieldLookup<IndexColumn> for RowView<'a> {
    fn value(&self, column: &IndexColumn) -> Value<'_> {
        let row = self.row;
        let or_null = |text: Option<&'a str>| text.map_or(Value::Null, Value::text);
        let or_unknown = |text: Option<String>| text.map_or(Value::Unknown, Value::owned);
        match column {
            IndexColumn::Unknown => Value::Unknown,
            IndexColumn::Namespace => Value::text(self.namespace()),
            IndexColumn::Uid => or_unknown(self.uid()),
            IndexColumn::LogUid => or_unknown(self.log_uid()),
            IndexColumn::Result => Value::owned(self.result()),
            IndexColumn::Name => self.name().map_or(Value::Unknown, Value::Text),
            IndexColumn::LogName => {
                or_unknown(self.name().map(|name| format!("{name}{LOG_SUFFIX}")))
            }
            IndexColumn::RunName => Value::text(&row.name),
            IndexColumn::Kind => match self.subject {
                Subject::Run => Value::text(self.run_kind()),
                Subject::Child(child) => Value::text(child.kind),
                Subject::AnyChild => Value::Unknown,
            },
            IndexColumn::Type => Value::text(type_of(self.run_kind())),
            IndexColumn::Label(_)
            | IndexColumn::Pipeline(_)
            | IndexColumn::HasText(SharedText::Label(_), _)
                if !row.are_labels_known =>
            {
                Value::Unknown
            }
            // The objects of an inner PipelineRun have other labels than the run object.
            IndexColumn::Maker | IndexColumn::Pipeline(_) if self.has_inner_runs() => {
                Value::Unknown
            }
            IndexColumn::Maker => Value::text(&row.name),
            IndexColumn::Status => Value::Int(row.status.into()),
            IndexColumn::Reason => Value::text(self.reason()),
            IndexColumn::Condition => Value::text(match (row.status, row.ended) {
                (1, _) => "True",
                (_, i64::MAX) => "Unknown",
                _ => "False",
            }),
            IndexColumn::Created => Value::Time(created(row.run).0),
            IndexColumn::Started => Value::Time(round_to_seconds(row.started)),
            IndexColumn::Ended if row.ended == i64::MAX => Value::Null,
            IndexColumn::Ended => Value::Time(round_to_seconds(row.ended)),
            IndexColumn::Updated => Value::Time(row.updated().0),
            IndexColumn::Pipeline(key) => or_null(self.pipeline(*key)),
            IndexColumn::Label(key) => or_null(self.label(*key)),
            IndexColumn::Record => {
                let uid = format_uid(row.uid);
                let (namespace, result) = (self.namespace(), self.result());
                Value::owned(format!("{namespace}/results/{result}/records/{uid}"))
            }
            IndexColumn::IsPipelineRun(expected) => Value::Bool(row.is_pipeline_run == *expected),
            IndexColumn::HasName(expected) => self.has_name(expected),
            IndexColumn::HasMaker(expected) => self.has_maker(expected),
            IndexColumn::HasUid(expected) => self.has_uid(expected),
            IndexColumn::HasLogUid(expected) => {
                let uid = self.log_uid();
                uid.map_or(Value::Unknown, |uid| Value::Bool(uid == expected.text))
            }
            IndexColumn::HasText(SharedText::Namespace, number) => {
                Value::Bool(row.namespace == *number)
            }
            IndexColumn::HasText(SharedText::Reason, number) => Value::Bool(row.reason == *number),
            IndexColumn::HasText(SharedText::Label(key), number) => {
                self.label_number(*key).map_or(Value::Null, |value| Value::Bool(value == *number))
            }
        }
    }
}

impl Row {
    /// The time of the last known change of the run.
    pub fn updated(&self) -> Time {
        Time(if self.ended == i64::MAX { self.started } else { self.ended })
    }
}
