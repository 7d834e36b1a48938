//! Converts the values of a config file to the texts that users write on the command line.

use toml::de::DeValue;

/// Formats a TOML value as a user would write it on the command line. Returns `None` for arrays and
/// tables, which have several values.
pub(super) fn format_scalar(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) => Some(number.to_string()),
        DeValue::Float(number) => Some(number.to_string()),
        DeValue::Boolean(yes) => Some(yes.to_string()),
        DeValue::Datetime(time) => Some(time.to_string()),
        _ => None,
    }
}

/// Converts a TOML value to the arguments of a command-line option. An array gives one argument for
/// each item, and a table gives one `key=value` for each entry.
pub(super) fn format_values(value: &DeValue<'_>) -> Vec<String> {
    match value {
        DeValue::Array(items) => {
            items.iter().filter_map(|item| format_scalar(item.get_ref())).collect()
        }
        DeValue::Table(entries) => entries
            .iter()
            .map(|(key, value)| format!("{}={}", key.get_ref(), format_entry(value.get_ref())))
            .collect(),
        value => format_scalar(value).into_iter().collect(),
    }
}

/// Formats a TOML value as the right side of `key=value` on the command line. Arrays and tables
/// become JSON.
fn format_entry(value: &DeValue<'_>) -> String {
    fn json(value: &DeValue<'_>) -> serde_json::Value {
        match value {
            DeValue::Array(items) => items.iter().map(|item| json(item.get_ref())).collect(),
            DeValue::Table(entries) => entries
                .iter()
                .map(|(key, value)| (key.get_ref().to_string(), json(value.get_ref())))
                .collect(),
            value => format_scalar(value).unwrap_or_default().into(),
        }
    }
    format_scalar(value).unwrap_or_else(|| json(value).to_string())
}
