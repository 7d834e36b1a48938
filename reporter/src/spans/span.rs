//! A span, independent of the format in which it is exported.

use tenon_engine::Time;

/// The maximum number of characters of an attribute value, a span name or an error message.
const MAX_TEXT_CHARS: usize = 1_000;
/// The approximate size of the IDs and times of an encoded span, in bytes.
const FIXED_BYTES: usize = 128;
/// The approximate size of an encoded attribute without its name and text, in bytes.
const ATTRIBUTE_BYTES: usize = 16;

/// A span in the trace of a run.
#[derive(Clone, Debug, PartialEq)]
pub struct Span {
    /// The ID of the trace, with 32 hexadecimal digits.
    pub trace_id: String,
    /// The W3C `tracestate` of the client that submitted the run.
    pub trace_state: Option<String>,
    /// The ID of the span, with 16 hexadecimal digits.
    pub span_id: String,
    /// The ID of the parent span.
    pub parent: Option<String>,
    /// Whether the parent span belongs to another program.
    pub parent_is_remote: bool,
    /// The span ID of the previous execution of this attempt, if that execution was lost with its
    /// agent.
    pub follows: Option<String>,
    pub kind: SpanKind,
    /// The name that is displayed in the trace.
    pub name: String,
    pub start: Time,
    pub end: Time,
    /// The attributes with their names.
    pub attributes: Vec<(String, Value)>,
    /// The error message, or `None` if there was no error.
    pub error: Option<String>,
}

/// The OpenTelemetry kind of a span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpanKind {
    /// The span of a run.
    Server,
    /// A part of a run.
    Internal,
}

/// The value of a span attribute.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Text(String),
    /// A whole number.
    Number(i64),
    /// A number with decimal places.
    Decimal(f64),
}

/// The time from `start` to `end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Interval {
    pub start: Time,
    pub end: Time,
}

impl Interval {
    /// Returns the interval that begins at `start` and lasts `duration_ms`.
    pub fn starting_at(start: Time, duration_ms: i64) -> Interval {
        Interval { start, end: start.plus_millis(duration_ms.max(0)) }
    }

    /// Returns the interval that lasts `duration_ms` until `end`.
    pub fn ending_at(end: Time, duration_ms: i64) -> Interval {
        Interval { start: end.plus_millis(-duration_ms.max(0)), end }
    }

    pub fn duration_ms(self) -> i64 {
        self.end.0.saturating_sub(self.start.0)
    }

    /// Moves both ends of this interval into `outer`.
    pub fn limit_to(self, outer: Interval) -> Interval {
        let clamp = |time: Time| time.max(outer.start).min(outer.end);
        Interval { start: clamp(self.start), end: clamp(self.end) }
    }
}

impl Span {
    pub(super) fn interval(&self) -> Interval {
        Interval { start: self.start, end: self.end }
    }

    /// Adds a text attribute if `value` is known.
    pub(super) fn add_text(&mut self, name: &str, value: Option<impl ToString>) {
        if let Some(value) = value {
            let text = shorten(&value.to_string(), MAX_TEXT_CHARS).to_owned();
            self.attributes.push((name.to_owned(), Value::Text(text)));
        }
    }

    /// Adds a number attribute if `value` is known.
    pub(super) fn add_number(&mut self, name: &str, value: Option<impl TryInto<i64>>) {
        if let Some(number) = value.and_then(|value| value.try_into().ok()) {
            self.attributes.push((name.to_owned(), Value::Number(number)));
        }
    }

    pub(super) fn set_name(&mut self, name: &str) {
        shorten(name, MAX_TEXT_CHARS).clone_into(&mut self.name);
    }

    /// Marks the span as failed. `reason` is the class of the error, if it is known.
    pub(super) fn fail(&mut self, reason: Option<&str>, message: Option<&str>) {
        let message = message.or(reason).unwrap_or_default();
        self.error = Some(shorten(message, MAX_TEXT_CHARS).to_owned());
        self.add_text("error.type", Some(reason.unwrap_or("_OTHER")));
    }

    pub(super) fn estimate_bytes(&self) -> usize {
        let attribute_bytes = |(name, value): &(String, Value)| match value {
            Value::Text(text) => ATTRIBUTE_BYTES + name.len() + text.len(),
            Value::Number(_) | Value::Decimal(_) => ATTRIBUTE_BYTES + name.len(),
        };
        let texts = [Some(&self.name), self.error.as_ref(), self.trace_state.as_ref()];
        let text_bytes: usize = texts.into_iter().flatten().map(String::len).sum();
        FIXED_BYTES + text_bytes + self.attributes.iter().map(attribute_bytes).sum::<usize>()
    }
}

/// Returns the first `max_chars` characters of `text`.
pub(super) fn shorten(text: &str, max_chars: usize) -> &str {
    text.char_indices().nth(max_chars).map_or(text, |(end, _)| &text[..end])
}
