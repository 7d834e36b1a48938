//! A measured value with its baseline and goal, and the output formats for a list of them.

use std::borrow::Cow;
use std::fmt::Write as _;

use serde_json::{Value, json};

/// A benchmark result, such as the duration of a run, with its baseline and goal.
pub struct Measure {
    /// A description of what was measured.
    pub name: String,
    /// The measured value for Tenon.
    pub value: f64,
    /// The unit of `value`, `rival` and `goal`.
    pub unit: Cow<'static, str>,
    /// The baseline for comparison: a description of the same work done without Tenon, and its
    /// measured value.
    pub rival: Option<(String, f64)>,
    pub goal: Goal,
}

/// The goal for a measured value: an upper or lower limit.
#[derive(Clone, Copy)]
pub enum Goal {
    AtMost(f64),
    AtLeast(f64),
    None,
}

impl Measure {
    /// Creates the row of a measurement that has no value, with the beginning of the error.
    pub fn failed(name: &str, error: &str) -> Measure {
        let name = format!("{name}: {:.100}", error.lines().next().unwrap_or_default());
        Measure { name, value: f64::NAN, unit: "".into(), rival: None, goal: Goal::None }
    }

    /// Returns true if the measured value meets its goal, or `None` if there is no goal.
    fn is_goal_met(&self) -> Option<bool> {
        match self.goal {
            Goal::AtMost(limit) => Some(self.value <= limit),
            Goal::AtLeast(limit) => Some(self.value >= limit),
            Goal::None => None,
        }
    }
}

/// Formats measured values as a JSON array. If a value has no goal, `goal` and `met` are null.
pub fn to_json(measures: &[Measure]) -> String {
    let rows: Vec<Value> = measures
        .iter()
        .map(|measure| {
            json!({
                "name": measure.name,
                "value": round(measure.value),
                "unit": measure.unit,
                "rival": measure.rival.as_ref().map(|(name, value)| {
                    json!({"name": name, "value": round(*value)})
                }),
                "goal": goal_limit(measure.goal),
                "met": measure.is_goal_met(),
            })
        })
        .collect();
    serde_json::to_string_pretty(&rows).expect("plain values are always valid JSON")
}

/// Formats measured values as a Markdown table for docs/operate/performance.md.
pub fn to_table(measures: &[Measure]) -> String {
    let mut table =
        String::from("| measure | value | rival | goal | met |\n|---|---:|---:|---:|---|\n");
    for measure in measures {
        let rival = match &measure.rival {
            Some((name, value)) => format!("{} {} ({name})", round(*value), measure.unit),
            None => "–".to_owned(),
        };
        let met = match measure.is_goal_met() {
            Some(true) => "yes",
            Some(false) => "no",
            None => "–",
        };
        let value = if measure.value.is_nan() {
            "not measured".to_owned()
        } else {
            format!("{} {}", round(measure.value), measure.unit)
        };
        writeln!(
            table,
            "| {} | {value} | {rival} | {} | {met} |",
            measure.name,
            format_goal(measure.goal),
        )
        .expect("writing to a String cannot fail");
    }
    table
}

/// Returns the number in a goal, or `None` if there is no goal.
fn goal_limit(goal: Goal) -> Option<f64> {
    match goal {
        Goal::AtMost(limit) | Goal::AtLeast(limit) => Some(limit),
        Goal::None => None,
    }
}

fn format_goal(goal: Goal) -> String {
    match goal {
        Goal::AtMost(limit) => format!("≤ {limit}"),
        Goal::AtLeast(limit) => format!("≥ {limit}"),
        Goal::None => "–".to_owned(),
    }
}

/// Rounds a measured value to two decimal places, or to an integer if it is at least 100.
fn round(value: f64) -> f64 {
    let factor = if value.abs() >= 100.0 { 1.0 } else { 100.0 };
    (value * factor).round() / factor
}

/// Returns the median of the values, or NaN if there are none.
pub fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}
