//! Converts the syntax tree of the crate `cel` to an [`Expression`], and resolves the names of
//! variables, constants and functions.

use std::cell::Cell;
use std::sync::{Arc, Mutex};

use cel::common::ast::{CallExpr, Expr, IdedExpr, LiteralValue, SourceInfo, operators};
use cel::parser::Parser;
use tenon_cel::{CostBudget, Meter, Pattern};

use super::FilterError;
use super::expression::{
    Expression, FieldPath, FilterFunction, FilterVariable, PathSegment, TimePart,
};
use super::functions;
use super::value::{Value, parse_time};
use crate::run_facts::type_of;

/// Maximum nesting depth of a filter expression. It is limited because the evaluation is recursive.
const MAX_DEPTH: usize = 100;
/// Maximum number of calls of `matches`, `contains` and `string` in a filter. Each of them can read
/// or copy a whole record.
const MAX_TEXT_CALLS: usize = 32;
/// The fields of the filter variable `summary`, which holds a run's summary in the Tekton Results
/// API.
const SUMMARY_FIELDS: [&str; 6] =
    ["record", "type", "start_time", "end_time", "status", "annotations"];

type Result<T> = std::result::Result<T, FilterError>;

/// Parses a filter. The caller must use [`tenon_cel::with_limits`].
pub(super) fn parse_expression(text: &str, search_meter: Meter) -> Result<Expression<FieldPath>> {
    let (tree, positions) = tenon_cel::parse(text, Parser::new)?;
    let converter = Converter {
        text,
        positions,
        meter: CostBudget::default().meter(),
        search_meter,
        text_calls: Cell::new(0),
    };
    let expression = converter.convert(&tree, 0)?;
    converter.check_boolean(&tree, &expression)?;
    Ok(expression)
}

/// Creates a syntax error for a position in the filter, which is given as a byte offset.
fn error_at(text: &str, byte: usize, message: String) -> FilterError {
    let before = text.get(..byte).unwrap_or_default();
    let line = before.matches('\n').count() + 1;
    let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
    let small = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    FilterError { line: small(line), column: small(column), message }
}

struct Converter<'a> {
    text: &'a str,
    positions: SourceInfo,
    /// Limits the cost of compiling the regular expressions of the filter.
    meter: Meter,
    /// Limits the cost of searching with them.
    search_meter: Meter,
    /// See [`MAX_TEXT_CALLS`].
    text_calls: Cell<usize>,
}

impl Converter<'_> {
    fn error(&self, node: &IdedExpr, message: impl Into<String>) -> FilterError {
        let start = self.positions.offset_for(node.id).map_or(0, |(start, _)| start as usize);
        error_at(self.text, start, message.into())
    }

    fn convert(&self, node: &IdedExpr, depth: usize) -> Result<Expression<FieldPath>> {
        if depth > MAX_DEPTH {
            return Err(self.error(node, "the expression is nested too deeply"));
        }
        match &node.expr {
            Expr::Literal(literal) => Ok(Expression::Literal(self.convert_literal(node, literal)?)),
            Expr::Ident(name) if parse_constant(name).is_some() => {
                Ok(Expression::Literal(parse_constant(name).unwrap_or(Value::Null)))
            }
            Expr::Select(select) if select.test => {
                let mut field = self.parse_field(&select.operand)?;
                field.keys.push(PathSegment::Name(select.field.clone()));
                self.check_field(node, &field)?;
                let is_null =
                    Expression::Call(FilterFunction::IsNull, vec![Expression::Field(field)]);
                Ok(Expression::Call(FilterFunction::Not, vec![is_null]))
            }
            Expr::Ident(_) | Expr::Select(_) => self.convert_field(node),
            Expr::Call(call) if call.func_name == operators::INDEX => self.convert_field(node),
            Expr::Call(call) => self.convert_call(node, call, depth),
            Expr::List(list) => {
                let items = list.elements.iter().map(|item| self.convert(item, depth + 1));
                Ok(Expression::List(items.collect::<Result<_>>()?))
            }
            Expr::Comprehension(_) => {
                Err(self
                    .error(node, "unsupported CEL: filters cannot use all, exists, map and filter"))
            }
            _ => Err(self.error(node, "unsupported CEL: filters cannot use maps and messages")),
        }
    }

    fn convert_literal(&self, node: &IdedExpr, literal: &LiteralValue) -> Result<Value<'static>> {
        Ok(match literal {
            LiteralValue::Null => Value::Null,
            LiteralValue::Boolean(it) => Value::Bool(*it.inner()),
            LiteralValue::Int(it) => Value::Int(*it.inner()),
            LiteralValue::Double(it) => Value::Float(*it.inner()),
            LiteralValue::String(it) => Value::owned(it.inner().to_owned()),
            LiteralValue::UInt(it) => {
                let int = i64::try_from(*it.inner());
                Value::Int(int.map_err(|_| self.error(node, "the number is too large"))?)
            }
            LiteralValue::Bytes(_) => {
                return Err(self.error(node, "unsupported CEL: filters cannot use bytes"));
            }
        })
    }

    fn convert_field(&self, node: &IdedExpr) -> Result<Expression<FieldPath>> {
        let field = self.parse_field(node)?;
        self.check_field(node, &field)?;
        Ok(Expression::Field(field))
    }

    fn parse_field(&self, node: &IdedExpr) -> Result<FieldPath> {
        let (operand, key) = match &node.expr {
            Expr::Ident(name) => {
                let known = FilterVariable::ALL.iter().find(|(known, _)| known == name);
                let (_, variable) = known.ok_or_else(|| {
                    let names: Vec<&str> =
                        FilterVariable::ALL.iter().map(|(name, _)| *name).collect();
                    let message = format!(
                        "undeclared reference to '{name}' (in container ''); use {}",
                        names.join(", ")
                    );
                    self.error(node, message)
                })?;
                return Ok(FieldPath { variable: *variable, keys: Vec::new() });
            }
            Expr::Select(select) if !select.test => {
                (&*select.operand, PathSegment::Name(select.field.clone()))
            }
            Expr::Call(CallExpr { func_name, args, .. })
                if func_name == operators::INDEX && args.len() == 2 =>
            {
                let key = match self.convert(&args[1], 0)? {
                    Expression::Literal(Value::Text(name)) => PathSegment::Name(name.into_owned()),
                    Expression::Literal(Value::Int(at @ 0..)) => {
                        PathSegment::Index(usize::try_from(at).unwrap_or(usize::MAX))
                    }
                    _ => {
                        let message = "unsupported CEL: an index must be a constant text or number";
                        return Err(self.error(&args[1], message));
                    }
                };
                (&args[0], key)
            }
            _ => {
                return Err(self.error(
                    node,
                    "unsupported CEL: fields can only be selected on variables and on other fields",
                ));
            }
        };
        let mut field = self.parse_field(operand)?;
        field.keys.push(key);
        Ok(field)
    }

    fn check_field(&self, node: &IdedExpr, field: &FieldPath) -> Result<()> {
        let undefined_field =
            |name: &str| Err(self.error(node, format!("undefined field '{name}'")));
        let first = field.names().first().map(|name| (*name).to_owned());
        match (field.variable, first) {
            (variable, Some(name)) if !variable.has_fields() => undefined_field(&name),
            (FilterVariable::Summary, Some(name)) if !SUMMARY_FIELDS.contains(&&*name) => {
                undefined_field(&name)
            }
            _ => Ok(()),
        }
    }

    fn convert_call(
        &self,
        node: &IdedExpr,
        call: &CallExpr,
        depth: usize,
    ) -> Result<Expression<FieldPath>> {
        let nodes: Vec<&IdedExpr> = call.target.as_deref().into_iter().chain(&call.args).collect();
        let arguments = nodes.iter().map(|node| self.convert(node, depth + 1));
        let mut arguments = arguments.collect::<Result<Vec<_>>>()?;
        let (name, is_member) = (call.func_name.as_str(), call.target.is_some());
        let is_null = |it: &Expression<FieldPath>| matches!(it, Expression::Literal(Value::Null));
        let function = match (name, is_member, arguments.len()) {
            (operators::EQUALS | operators::NOT_EQUALS, ..) if arguments.iter().any(is_null) => {
                let at = arguments.iter().position(is_null).unwrap_or_default();
                arguments.remove(at);
                let answer = Expression::Call(FilterFunction::IsNull, arguments);
                return Ok(match name {
                    operators::EQUALS => answer,
                    _ => Expression::Call(FilterFunction::Not, vec![answer]),
                });
            }
            (operators::NEGATE, ..) => {
                arguments.insert(0, Expression::Literal(Value::Int(0)));
                FilterFunction::Subtract
            }
            ("matches", _, 2) => {
                let pattern = match arguments.pop() {
                    Some(Expression::Literal(Value::Text(pattern))) => pattern,
                    _ => {
                        return Err(self.error(
                            nodes[1],
                            "unsupported CEL: a pattern must be a constant text",
                        ));
                    }
                };
                let pattern = Pattern::from_go(&pattern, &self.meter);
                let pattern = pattern.map_err(|error| self.error(nodes[1], error.to_string()))?;
                FilterFunction::Matches(Arc::new(Mutex::new(pattern)), self.search_meter.clone())
            }
            _ => find_function(name, is_member, arguments.len()).ok_or_else(|| {
                let message = match name.trim_matches(['_', '@', '?', ':']) {
                    "" => "unsupported CEL: filters cannot use `?:`".to_owned(),
                    name => format!("unsupported CEL `{name}` function, or wrong arguments"),
                };
                self.error(node, message)
            })?,
        };
        if matches!(
            function,
            FilterFunction::Matches(..) | FilterFunction::Contains | FilterFunction::String
        ) {
            self.text_calls.set(self.text_calls.get() + 1);
            if self.text_calls.get() > MAX_TEXT_CALLS {
                let message = format!(
                    "the filter exceeds the limit of {MAX_TEXT_CALLS} calls of matches, contains and string"
                );
                return Err(self.error(node, message));
            }
        }
        if matches!(function, FilterFunction::And | FilterFunction::Or | FilterFunction::Not) {
            for (node, argument) in nodes.iter().zip(&arguments) {
                self.check_boolean(node, argument)?;
            }
        }
        self.evaluate_constant(node, function, arguments)
    }

    /// Folds function calls with constant arguments, such as `timestamp("...")`, so that they are
    /// evaluated only once.
    fn evaluate_constant(
        &self,
        node: &IdedExpr,
        function: FilterFunction,
        arguments: Vec<Expression<FieldPath>>,
    ) -> Result<Expression<FieldPath>> {
        let example = match function {
            FilterFunction::Timestamp => {
                "a time must have the form timestamp(\"2026-11-22T05:23:09Z\")"
            }
            FilterFunction::Duration => "a duration must have the form duration(\"1h30m\")",
            FilterFunction::Subtract => "this value cannot be negated",
            _ => return Ok(Expression::Call(function, arguments)),
        };
        let value = match (&function, &arguments[..]) {
            (FilterFunction::Timestamp, [Expression::Literal(Value::Text(text))]) => {
                parse_time(text).map_or(Value::Null, Value::Time)
            }
            (
                FilterFunction::Subtract,
                [Expression::Literal(zero), Expression::Literal(number)],
            ) => functions::evaluate_binary(&function, zero, number),
            (FilterFunction::Duration, [Expression::Literal(text)]) => {
                functions::evaluate_unary(&function, text.clone())
            }
            _ => return Ok(Expression::Call(function, arguments)),
        };
        match value {
            Value::Null => Err(self.error(node, example)),
            value => Ok(Expression::Literal(value)),
        }
    }

    fn check_boolean(&self, node: &IdedExpr, expression: &Expression<FieldPath>) -> Result<()> {
        let found = match expression {
            Expression::Literal(Value::Bool(_)) => return Ok(()),
            Expression::Field(field) if field.variable.has_fields() => return Ok(()),
            Expression::Call(function, _) if function.returns_boolean() => return Ok(()),
            Expression::Literal(Value::Int(_)) => "int",
            Expression::Literal(Value::Text(_)) => "string",
            Expression::Field(FieldPath {
                variable: FilterVariable::CreateTime | FilterVariable::UpdateTime,
                ..
            }) => "timestamp",
            Expression::Field(_) => "string",
            _ => "another type",
        };
        Err(self.error(node, format!("expected boolean expression, but got {found}")))
    }
}

fn parse_constant(name: &str) -> Option<Value<'static>> {
    Some(match name {
        "PIPELINE_RUN" => Value::text(type_of("PipelineRun")),
        "TASK_RUN" => Value::text(type_of("TaskRun")),
        "UNKNOWN" => Value::Int(0),
        "SUCCESS" => Value::Int(1),
        "FAILURE" => Value::Int(2),
        "TIMEOUT" => Value::Int(3),
        "CANCELLED" => Value::Int(4),
        _ => return None,
    })
}

/// Looks up a function by name and argument count. The receiver of a method call counts as an
/// argument.
fn find_function(name: &str, is_member: bool, arguments: usize) -> Option<FilterFunction> {
    Some(match (name, is_member, arguments) {
        (operators::LOGICAL_NOT, _, 1) => FilterFunction::Not,
        (operators::LOGICAL_AND, _, 2) => FilterFunction::And,
        (operators::LOGICAL_OR, _, 2) => FilterFunction::Or,
        (operators::EQUALS, _, 2) => FilterFunction::Equal,
        (operators::NOT_EQUALS, _, 2) => FilterFunction::NotEqual,
        (operators::LESS, _, 2) => FilterFunction::Less,
        (operators::LESS_EQUALS, _, 2) => FilterFunction::LessOrEqual,
        (operators::GREATER, _, 2) => FilterFunction::Greater,
        (operators::GREATER_EQUALS, _, 2) => FilterFunction::GreaterOrEqual,
        (operators::IN, _, 2) => FilterFunction::In,
        (operators::ADD, _, 2) => FilterFunction::Add,
        (operators::SUBSTRACT, _, 2) => FilterFunction::Subtract,
        (operators::MULTIPLY, _, 2) => FilterFunction::Multiply,
        (operators::DIVIDE, _, 2) => FilterFunction::Divide,
        (operators::MODULO, _, 2) => FilterFunction::Modulo,
        ("contains", true, 2) => FilterFunction::Contains,
        ("startsWith", true, 2) => FilterFunction::StartsWith,
        ("endsWith", true, 2) => FilterFunction::EndsWith,
        ("size", _, 1) => FilterFunction::Size,
        ("string", false, 1) => FilterFunction::String,
        ("timestamp", false, 1) => FilterFunction::Timestamp,
        ("duration", false, 1) => FilterFunction::Duration,
        ("getFullYear", true, 1) => FilterFunction::Part(TimePart::Year),
        ("getMonth", true, 1) => FilterFunction::Part(TimePart::Month),
        ("getDate", true, 1) => FilterFunction::Part(TimePart::Date),
        ("getDayOfMonth", true, 1) => FilterFunction::Part(TimePart::DayOfMonth),
        ("getDayOfYear", true, 1) => FilterFunction::Part(TimePart::DayOfYear),
        ("getDayOfWeek", true, 1) => FilterFunction::Part(TimePart::DayOfWeek),
        ("getHours", true, 1) => FilterFunction::Part(TimePart::Hours),
        ("getMinutes", true, 1) => FilterFunction::Part(TimePart::Minutes),
        ("getSeconds", true, 1) => FilterFunction::Part(TimePart::Seconds),
        ("getMilliseconds", true, 1) => FilterFunction::Part(TimePart::Milliseconds),
        _ => return None,
    })
}
