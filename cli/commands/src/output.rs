//! Prints the results of commands as JSON, YAML or tables.

use serde::Serialize;
use tenon_engine::Time;
use tenon_process::exit::Failure;
use tenon_process::terminal;
use tenon_reporter::follow::Terminal;
use tenon_reporter::pretty::{Paint, Size, pad, truncate, width};
use tenon_tekton::yaml_out::to_yaml;

use crate::args::Output;

/// Prints the result of a command in the format that the user has selected: `value` as JSON or
/// YAML, or the text that `pretty` returns.
pub fn print_output(
    output: Output,
    value: &impl Serialize,
    pretty: impl FnOnce() -> String,
) -> Result<(), Failure> {
    match output {
        Output::Pretty => terminal::print(&pretty()),
        Output::Json => terminal::print_data(&terminal::to_json(value)?).map(drop),
        Output::Yaml => terminal::print_data(&to_yaml(value)).map(drop),
    }
}

/// Formats a table, without columns that are empty in all rows. On a terminal, the last column is
/// cut so that each row fits on one line. In a pipe or a file, nothing is cut. Line breaks in cells
/// are escaped.
pub fn format_table<const N: usize>(heading: &[&str; N], rows: &[[String; N]]) -> String {
    let said: Vec<usize> = (0..N)
        .filter(|&at| rows.is_empty() || rows.iter().any(|row| !row[at].is_empty()))
        .collect();
    let columns = terminal::size().columns;
    let style = terminal::stdout_style();
    let most = if columns == usize::MAX { columns } else { 48 };
    let mut widths = heading.map(width);
    for row in rows {
        for (widest, cell) in widths.iter_mut().zip(row) {
            *widest = (*widest).max(width(cell)).min(most);
        }
    }
    let last = said.last().copied().unwrap_or_default();
    let used: usize = said.iter().filter(|&&at| at != last).map(|&at| widths[at] + 2).sum();
    let rest = columns.saturating_sub(used).max(5);
    let line = |cells: [&str; N]| {
        let mut text = String::new();
        for &at in &said {
            if at == last {
                text.push_str(&truncate(cells[at], rest));
            } else {
                text.push_str(&pad(cells[at], widths[at]));
                text.push_str("  ");
            }
        }
        text.truncate(text.trim_end().len());
        text
    };
    let mut out = style.paint(Paint::BOLD, &line(*heading)) + "\n";
    for row in rows {
        out.push_str(&line(std::array::from_fn(|position| row[position].as_str())));
        out.push('\n');
    }
    out
}

/// The properties of the terminal, for output that is printed once and not updated later.
pub struct StaticTerminal;

impl Terminal for StaticTerminal {
    fn size(&self) -> Size {
        terminal::size()
    }

    fn now(&self) -> Time {
        terminal::now()
    }
}
