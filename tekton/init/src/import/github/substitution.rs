//! Rewrites the expressions of a called workflow or action, so that they are valid in its caller.

use std::collections::BTreeMap;

use tenon_tekton::budget::Budget;

use super::expression::{split_template, tokenize};
use crate::import::yaml::{Node, Value};

/// The replacement for a property such as `inputs.version`.
struct Argument {
    /// Replaces a `${{ … }}` that only contains the property.
    template: String,
    /// Replaces the property in a larger expression.
    expression: String,
}

pub struct Substitution<'a> {
    budget: &'a Budget,
    /// True if secrets without a replacement are empty, except for `GITHUB_TOKEN`.
    pub hides_secrets: bool,
    /// The replacements, by the lowercase name of their property.
    arguments: BTreeMap<String, Argument>,
}

impl<'a> Substitution<'a> {
    pub fn new(budget: &'a Budget) -> Self {
        Substitution { budget, hides_secrets: false, arguments: BTreeMap::new() }
    }

    /// Replaces a property with a string, which can contain `${{ … }}`.
    pub fn set_text(&mut self, property: &str, template: &str) {
        let argument = Argument { template: template.into(), expression: to_string(template) };
        self.arguments.insert(property.to_ascii_lowercase(), argument);
    }

    pub fn set_expression(&mut self, property: &str, expression: String) {
        let argument = Argument { template: format!("${{{{ {expression} }}}}"), expression };
        self.arguments.insert(property.to_ascii_lowercase(), argument);
    }

    /// Replaces the declared inputs with the values in the caller's `with`, or with their defaults.
    /// Returns `None` if the caller passes an undeclared input.
    pub fn set_inputs(&mut self, declarations: &[(String, Node)], caller: &Node) -> Option<()> {
        let passed = caller.entries_of("with").iter();
        let mut passed: BTreeMap<_, _> =
            passed.map(|(name, value)| (name.to_ascii_lowercase(), value)).collect();
        for (name, declaration) in declarations {
            let value = passed.remove(&name.to_ascii_lowercase()).or(declaration.get("default"));
            let text = value.and_then(Node::text);
            let property = format!("inputs.{name}");
            match declaration.text_of("type") {
                Some("boolean") => self.set_expression(&property, group(text.unwrap_or("false"))),
                Some("number") => self.set_expression(&property, group(text.unwrap_or("0"))),
                _ => self.set_text(&property, text.unwrap_or_default()),
            }
        }
        passed.is_empty().then_some(())
    }

    /// Rewrites all scalars of a tree. Returns `None` for an invalid expression, or if the budget is
    /// exceeded.
    pub fn apply(&self, node: &mut Node) -> Option<()> {
        match &mut node.value {
            Value::Scalar { text, .. } => *text = self.rewrite_template(text)?,
            Value::List(items) => items.iter_mut().try_for_each(|item| self.apply(item))?,
            Value::Map(entries) => {
                for (key, child) in entries {
                    match &mut child.value {
                        Value::Scalar { text, .. } if key == "if" => {
                            *text = self.rewrite_expression(&group(text))?;
                        }
                        _ => self.apply(child)?,
                    }
                }
            }
            Value::Null | Value::Reference(_) => {}
        }
        Some(())
    }

    fn rewrite_template(&self, mut rest: &str) -> Option<String> {
        let mut result = String::new();
        while let Some((before, expression, after)) = split_template(rest) {
            let replacement = match self.arguments.get(&expression.to_ascii_lowercase()) {
                Some(argument) => &argument.template,
                None => &format!("${{{{ {} }}}}", self.rewrite_expression(expression)?),
            };
            self.budget.charge_size(replacement.len()).ok()?;
            result.extend([before, replacement]);
            rest = after;
        }
        Some(result + rest)
    }

    fn find_expression(&self, property: &str) -> Option<&str> {
        let is_secret = property.starts_with("secrets.") && property != "secrets.github_token";
        let passed = self.arguments.get(property).map(|argument| argument.expression.as_str());
        passed.or((is_secret && self.hides_secrets).then_some("''"))
    }

    fn rewrite_expression(&self, expression: &str) -> Option<String> {
        let tokens = tokenize(expression)?;
        let (mut result, mut rest) = (String::new(), &tokens[..]);
        while let Some(token) = rest.split_off_first() {
            let is_context = !result.ends_with('.');
            if let [".", name, after @ ..] | ["[", name, "]", after @ ..] = rest
                && let property = format!("{token}.{}", name.trim_matches('\''))
                && let Some(replacement) = self.find_expression(&property.to_ascii_lowercase())
                && is_context
            {
                self.budget.charge_size(replacement.len()).ok()?;
                result.push_str(replacement);
                rest = after;
            } else if is_context && token.eq_ignore_ascii_case("inputs") {
                // No context has this name, so the value is unknown instead of the caller's input.
                result.push_str("called.inputs");
            } else if ["&&", "||", "==", "!="].contains(token) {
                result.extend([" ", token, " "]);
            } else {
                result.push_str(token);
            }
        }
        Some(result)
    }
}

/// Puts an expression into parentheses, and removes an optional `${{ … }}` around it.
pub fn group(text: &str) -> String {
    match split_template(text) {
        None => format!("({text})"),
        Some(("", expression, "")) => format!("({expression})"),
        Some(_) => to_string(text),
    }
}

/// Converts a text with `${{ … }}` to an expression that returns the same string.
fn to_string(mut rest: &str) -> String {
    let escape = |text: &str| text.replace('\'', "''").replace('{', "{{").replace('}', "}}");
    let (mut pattern, mut values) = (String::new(), Vec::new());
    while let Some((before, expression, after)) = split_template(rest) {
        pattern.push_str(&format!("{}{{{}}}", escape(before), values.len()));
        values.push(expression);
        rest = after;
    }
    if values.is_empty() {
        return format!("'{}'", rest.replace('\'', "''"));
    }
    format!("format('{pattern}{}', {})", escape(rest), values.join(", "))
}
