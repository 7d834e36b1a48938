//! The result of a measurement, and functions for medians and percentiles.

use serde_json::json;

/// A measured value, with its goal and the value of a comparable program.
pub struct Figure {
    pub name: String,
    pub value: f64,
    pub unit: &'static str,
    /// The name of the program that Tenon is compared with, and its measured value.
    pub rival: Option<(String, f64)>,
    pub goal: Goal,
}

/// The goal for a measured value.
#[derive(Clone, Copy)]
pub enum Goal {
    AtMost(f64),
    AtLeast(f64),
    /// The value has no goal.
    None,
}

impl Figure {
    pub fn new(name: impl Into<String>, value: f64, unit: &'static str, goal: Goal) -> Figure {
        Figure { name: name.into(), value, unit, rival: None, goal }
    }

    pub fn beside(mut self, rival: &str, value: f64) -> Figure {
        self.rival = Some((rival.to_owned(), value));
        self
    }

    /// Prints the measurement as one line of JSON.
    pub fn print(&self) {
        let (goal, limit) = match self.goal {
            Goal::AtMost(limit) => ("atMost", Some(limit)),
            Goal::AtLeast(limit) => ("atLeast", Some(limit)),
            Goal::None => ("none", None),
        };
        let rival = self.rival.as_ref().map(|(name, value)| json!({"name": name, "value": value}));
        println!(
            "{}",
            json!({"name": self.name, "value": self.value, "unit": self.unit, "rival": rival,
                   "goal": goal, "limit": limit})
        );
    }
}

/// Returns the median of the values.
pub fn median(values: Vec<f64>) -> f64 {
    quantile(values, 0.5)
}

/// Returns the value below which the fraction `share` of all values lies.
pub fn quantile(mut values: Vec<f64>, share: f64) -> f64 {
    values.sort_by(f64::total_cmp);
    let at = (values.len() as f64 * share) as usize;
    values.get(at.min(values.len().saturating_sub(1))).copied().unwrap_or(f64::NAN)
}
