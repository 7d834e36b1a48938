//! Generates `docs/reference/limits.md` from `template.txt` and the constants that enforce the
//! limits. It reads the source files, so it needs no build of Tenon.
//!
//! Each figure of the template is a placeholder `{{FORMAT EXPRESSION in FILES}}`:
//!
//! ```text
//! | A YAML file | {{bytes MAX_BYTES in tekton/src/load/yaml.rs}}, {{count MAX_DEPTH}} levels |
//! ```
//!
//! `FILES` are the source files that define the names, separated by spaces. Without them, the files
//! of the previous placeholder of the line apply.
//!
//! | format | output |
//! |---|---|
//! | `bytes` | `64 MiB` |
//! | `count` | `10,000` |
//! | `large` | `500 million` |
//! | `duration` | `14 days` |
//! | `percent` | `25 %` for the expression `1 / SHARES` |
//! | `text` | The rest of the placeholder. Only for examples, estimates and names with digits. |
//!
//! An expression is Rust arithmetic with these operands:
//!
//! - Constants, fields and calls of functions that consist of one expression, such as
//!   `LIMITS.depth` or `Limits::default().connections`. A `Limit` stands for its value.
//! - The units `MB`, `MIB`, `MILLISECOND`, `SECOND`, `MINUTE` and `DAY`, as in `MEMORY_MIB * MIB`.
//! - A number without a name, as a string with the code around it: `"cores.get() / _"`.

#![forbid(unsafe_code)]

mod format;
mod source;

use std::path::Path;

use syn::visit::Visit;
use syn::{BinOp, Expr};
use tenon_limits::{Bytes, Count};

use crate::source::{Scope, Sources};

/// Words that count as figures.
const NUMBER_WORDS: &str = "two three four five six seven eight nine ten twice half third thirds \
    quarter quarters eighth hundred thousand million billion";

/// The reason why a line of the template is invalid.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the figure \"{0}\" is written by hand; use a placeholder that names its constant")]
    HandWritten(String),
    #[error("a placeholder must have the form {{{{FORMAT EXPRESSION in FILES}}}}")]
    Placeholder,
    #[error("unknown format \"{0}\"; use bytes, count, large, duration, percent or text")]
    Format(String),
    #[error("cannot read {0}: {1}")]
    Read(String, std::io::Error),
    #[error("invalid Rust code: {0}")]
    Syntax(#[from] syn::Error),
    #[error("the files must contain `{0}` exactly once, but contain it {1} times")]
    NotUnique(String, usize),
    #[error("cannot evaluate this kind of expression; use a constant with simple arithmetic")]
    Unsupported,
    #[error("the arithmetic overflows, or divides by zero")]
    Overflow,
}

/// Replaces the placeholders of a template with the values in the source files below `root`.
/// Otherwise, returns the numbers of all invalid lines with their errors.
pub fn render(template: &str, root: &Path) -> Result<String, Vec<(usize, Error)>> {
    let mut sources = Sources::new(root);
    let mut page = String::new();
    let mut errors = Vec::new();
    for (index, line) in template.split_inclusive('\n').enumerate() {
        match render_line(line, &mut sources) {
            Ok(line) => page.push_str(&line),
            Err(error) => errors.push((index + 1, error)),
        }
    }
    if errors.is_empty() { Ok(page) } else { Err(errors) }
}

fn render_line(line: &str, sources: &mut Sources<'_>) -> Result<String, Error> {
    let mut parts = line.split("{{");
    let mut output = check_prose(parts.next().unwrap_or_default())?.to_owned();
    let mut files = None;
    for part in parts {
        let (placeholder, prose) = part.split_once("}}").ok_or(Error::Placeholder)?;
        let (format, rest) = placeholder.split_once(' ').ok_or(Error::Placeholder)?;
        if format == "text" {
            output.push_str(rest);
        } else {
            let (expression, named) = rest.rsplit_once(" in ").unzip();
            files = named.or(files);
            let scope = sources.load(files.ok_or(Error::Placeholder)?)?;
            output.push_str(&render_figure(format, expression.unwrap_or(rest), &scope)?);
        }
        output.push_str(check_prose(prose)?);
    }
    Ok(output)
}

fn check_prose(prose: &str) -> Result<&str, Error> {
    let is_figure = |word: &&str| {
        word.contains(|c: char| c.is_ascii_digit())
            || NUMBER_WORDS.split(' ').any(|number| word.eq_ignore_ascii_case(number))
    };
    match prose.split(|c: char| !c.is_alphanumeric()).find(is_figure) {
        Some(word) => Err(Error::HandWritten(word.to_owned())),
        None => Ok(prose),
    }
}

fn render_figure(format: &str, expression: &str, scope: &Scope<'_>) -> Result<String, Error> {
    let expression: Expr = syn::parse_str(expression)?;
    if format == "percent" {
        return render_percent(&expression, scope);
    }
    let value = evaluate_without_numbers(&expression, scope)?;
    match format {
        "bytes" => Ok(Bytes(value).to_string()),
        "count" => Ok(Count(value).to_string()),
        "large" => Ok(format::large(value)),
        "duration" => Ok(format::duration(value)),
        _ => Err(Error::Format(format.to_owned())),
    }
}

fn render_percent(expression: &Expr, scope: &Scope<'_>) -> Result<String, Error> {
    let Expr::Binary(syn::ExprBinary { left, op: BinOp::Div(_), right, .. }) = expression else {
        return Err(Error::Unsupported);
    };
    let part = match evaluate_without_numbers(left, scope) {
        Err(Error::HandWritten(number)) if number == "1" => scope.evaluate(left)?,
        part => part?,
    };
    format::percent(part, evaluate_without_numbers(right, scope)?).ok_or(Error::Overflow)
}

fn evaluate_without_numbers(expression: &Expr, scope: &Scope<'_>) -> Result<u64, Error> {
    struct Numbers(Vec<String>);
    impl Visit<'_> for Numbers {
        fn visit_lit_int(&mut self, number: &syn::LitInt) {
            self.0.push(number.base10_digits().to_owned());
        }
    }
    let mut numbers = Numbers(Vec::new());
    numbers.visit_expr(expression);
    if numbers.0.is_empty() {
        scope.evaluate(expression)
    } else {
        Err(Error::HandWritten(numbers.0.join(" ")))
    }
}

#[cfg(test)]
mod tests;
