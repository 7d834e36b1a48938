//! Replaces variables such as `$(params.name)` in texts and objects.
//!
//! Each text is processed once, so a variable in an inserted value is not replaced. Unknown
//! variables stay unchanged, and unchanged texts are not copied. The submodules define which fields
//! are processed. The callers create the variables, with one [`Replacements`] for each phase.
//!
//! Every set of variables belongs to a [`Budget`], which is charged for each inserted value. If the
//! budget is exceeded, nothing more is replaced, and the caller gets an error from [`Budget::check`].

mod fields;
mod literal;
mod pipeline;
mod pod_template;
mod wildcard;
mod workspace;

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};

pub use fields::{apply_to_sidecar, apply_to_step, apply_to_task_spec};
pub use literal::{LITERAL_MARK, mark_as_literal};
pub use pipeline::{apply_to_pipeline_spec, apply_to_pipeline_task};
pub use pod_template::apply_to_pod_template;
pub use wildcard::can_expand_to;
pub use workspace::apply_to_binding;

use crate::budget::{Budget, ELEMENT_SIZE, Exceeded, OBJECT_SIZE};
use crate::resultref::{exact_expression, find_open};
use crate::v1::{Param, ParamValue, WhenExpression};

/// The size in bytes that each variable adds to its name and value.
const VARIABLE_SIZE: usize = 128;

/// A set of variables and the values to substitute for them in one pass. Names have the form
/// `params.x`, without `$(` and `)`.
#[derive(Debug)]
pub struct Replacements<'b> {
    budget: &'b Budget,
    /// The approximate memory of all variables, in bytes.
    size: usize,
    strings: HashMap<String, String>,
    arrays: HashMap<String, Vec<String>>,
    objects: HashMap<String, BTreeMap<String, String>>,
    /// The length of the longest name of a string variable. A longer text after `$(` cannot be a
    /// variable.
    longest: usize,
}

/// The types of variables that are replaced in a field. Other variables stay unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kinds {
    /// Only variables with string values are replaced.
    Strings,
    /// String variables are replaced, and so are array variables that make up an entire list item.
    StringsAndArrays,
    /// Variables of all types: strings, arrays and objects.
    All,
}

impl<'b> Replacements<'b> {
    /// Creates an empty set of variables.
    pub fn new(budget: &'b Budget) -> Self {
        Replacements {
            budget,
            size: 0,
            strings: HashMap::new(),
            arrays: HashMap::new(),
            objects: HashMap::new(),
            longest: 0,
        }
    }

    /// Returns the budget that the variables and their substitution are charged to.
    pub fn budget(&self) -> &'b Budget {
        self.budget
    }

    /// Returns a copy of all variables.
    fn try_clone(&self) -> Result<Self, Exceeded> {
        self.budget.charge_operations(self.size)?;
        Ok(Replacements {
            strings: self.strings.clone(),
            arrays: self.arrays.clone(),
            objects: self.objects.clone(),
            ..*self
        })
    }

    /// Charges a new variable, and returns whether the budget has room for it.
    fn reserve(&mut self, key: &str, value_size: usize) -> bool {
        let size = VARIABLE_SIZE + key.len() + value_size;
        self.size = self.size.saturating_add(size);
        self.budget.check_room(self.size).and_then(|()| self.budget.charge_operations(size)).is_ok()
    }

    /// Sets the value of a string variable. `key` is its name without `$(` and `)`.
    pub fn set(&mut self, key: impl Into<String>, value: impl Into<String>) {
        let (key, value) = (key.into(), value.into());
        if self.reserve(&key, value.len()) {
            self.longest = self.longest.max(key.len());
            self.strings.insert(key, value);
        }
    }

    /// Sets a string variable for each pair of a name and a value. Stops if the budget is exceeded.
    pub fn set_all<'v>(&mut self, variables: impl Iterator<Item = (String, &'v String)>) {
        let budget = self.budget;
        for (key, value) in variables.take_while(|_| !budget.is_exceeded()) {
            self.set(key, value);
        }
    }

    /// Sets the items of an array variable. `key` is its name without `$(` and `)`.
    pub fn set_array(&mut self, key: impl Into<String>, items: Vec<String>) {
        let key = key.into();
        if self.reserve(&key, array_size(&items)) {
            self.arrays.insert(key, items);
        }
    }

    /// Sets the entries of an object variable. `key` is its name without `$(` and `)`.
    pub fn set_object(&mut self, key: impl Into<String>, entries: BTreeMap<String, String>) {
        let key = key.into();
        if self.reserve(&key, object_size(&entries)) {
            self.objects.insert(key, entries);
        }
    }

    /// Returns the value of a string variable.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.strings.get(key).map(String::as_str)
    }

    /// Returns the value of an array variable.
    pub fn get_array(&self, key: &str) -> Option<&[String]> {
        self.arrays.get(key).map(Vec::as_slice)
    }

    /// Returns the value of an object variable.
    pub fn get_object(&self, key: &str) -> Option<&BTreeMap<String, String>> {
        self.objects.get(key)
    }

    /// Returns the names of all array variables in any order.
    pub fn array_keys(&self) -> impl Iterator<Item = &str> {
        self.arrays.keys().map(String::as_str)
    }

    /// Returns true if there are no variables.
    pub fn is_empty(&self) -> bool {
        self.strings.is_empty() && self.arrays.is_empty() && self.objects.is_empty()
    }

    /// Returns the text with all string variables replaced. Variables that are not in this set stay
    /// unchanged.
    pub fn apply<'a>(&self, text: &'a str) -> Cow<'a, str> {
        self.try_apply(text).unwrap_or(Cow::Borrowed(text))
    }

    fn try_apply<'a>(&self, text: &'a str) -> Result<Cow<'a, str>, Exceeded> {
        if self.strings.is_empty() {
            return Ok(Cow::Borrowed(text));
        }
        self.budget.charge_operations(text.len() + ELEMENT_SIZE / 2)?;
        let mut replaced: Option<String> = None;
        // The text before the offset `copied` is already in `replaced`. The search continues at
        // `at`.
        let (mut copied, mut at) = (0, 0);
        while let Some(offset) = find_open(&text[at..]) {
            let start = at + offset;
            let inner = &text[start + 2..];
            at = start + 2;
            let window = &inner.as_bytes()[..inner.len().min(self.longest + 1)];
            let length = window.iter().position(|byte| *byte == b')');
            self.budget.charge_operations(ELEMENT_SIZE + length.unwrap_or(window.len()))?;
            let Some(length) = length else {
                continue;
            };
            if let Some(value) = self.strings.get(&inner[..length]) {
                self.budget.charge_size(value.len())?;
                let output = replaced.get_or_insert_with(|| String::with_capacity(text.len()));
                output.push_str(&text[copied..start]);
                output.push_str(value);
                at = start + 2 + length + 1;
                copied = at;
            }
        }
        Ok(match replaced {
            None => Cow::Borrowed(text),
            Some(mut output) => {
                output.push_str(&text[copied..]);
                Cow::Owned(output)
            }
        })
    }

    /// Replaces all string variables in a text. Variables that are not in this set stay unchanged.
    pub fn apply_to(&self, text: &mut String) {
        if let Cow::Owned(replaced) = self.apply(text) {
            *text = replaced;
        }
    }

    /// Returns the values of the array variable that `element` references. `element` must be
    /// exactly `$(key)` or `$(key[*])`.
    fn whole_array(&self, element: &str) -> Option<&[String]> {
        if self.arrays.is_empty() {
            return None;
        }
        let key = element.strip_prefix("$(")?.strip_suffix(')')?;
        let key_without_star = key.strip_suffix("[*]").unwrap_or(key);
        self.arrays.get(key).or_else(|| self.arrays.get(key_without_star)).map(Vec::as_slice)
    }

    /// Returns a copy of the items of an array variable, or no items if the budget is exceeded.
    fn copy_items(&self, items: &[String]) -> Vec<String> {
        let is_allowed =
            !self.budget.is_exceeded() && self.budget.charge_size(array_size(items)).is_ok();
        if is_allowed { items.to_vec() } else { Vec::new() }
    }

    /// Replaces variables in each item of a list. An item that consists only of an array variable
    /// is replaced with the items of the array.
    pub fn apply_to_list(&self, list: &mut Vec<String>) {
        if list.iter().any(|item| self.whole_array(item).is_some()) {
            *list = list
                .drain(..)
                .flat_map(|mut item| match self.whole_array(&item) {
                    Some(items) => self.copy_items(items),
                    None => {
                        self.apply_to(&mut item);
                        vec![item]
                    }
                })
                .collect();
        } else {
            list.iter_mut().for_each(|item| self.apply_to(item));
        }
    }

    /// Replaces variables in the value of a param. A string that consists only of an array or
    /// object variable becomes an array or object.
    pub fn apply_to_value(&self, value: &mut ParamValue, kinds: Kinds) {
        if self.budget.is_exceeded() {
            return;
        }
        match value {
            ParamValue::Array(items) if kinds >= Kinds::StringsAndArrays => {
                self.apply_to_list(items);
            }
            ParamValue::Array(items) => items.iter_mut().for_each(|item| self.apply_to(item)),
            ParamValue::Object(entries) => {
                entries.values_mut().for_each(|item| self.apply_to(item));
            }
            ParamValue::String(text) => {
                let Some(expression) = exact_expression(text) else {
                    self.apply_to(text);
                    return;
                };
                let key = expression.strip_suffix("[*]").unwrap_or(expression);
                if kinds == Kinds::All
                    && let Some(entries) = self.objects.get(key)
                {
                    if self.budget.charge_size(object_size(entries)).is_ok() {
                        *value = ParamValue::Object(entries.clone());
                    }
                } else if kinds >= Kinds::StringsAndArrays
                    && let Some(items) = self.arrays.get(key)
                {
                    *value = ParamValue::Array(self.copy_items(items));
                } else {
                    self.apply_to(text);
                }
            }
        }
    }

    /// Replaces variables in the values of params.
    pub fn apply_to_params(&self, params: &mut [Param], kinds: Kinds) {
        for param in params {
            self.apply_to_value(&mut param.value, kinds);
        }
    }

    /// Returns true if Tekton treats a text in a `when` expression as a reference to an array
    /// variable.
    fn names_array(&self, text: &str) -> bool {
        if self.arrays.is_empty() {
            return false;
        }
        // Tekton removes the prefix and the suffix separately. The text `x` is therefore a
        // reference too if there is an array param with the name `x`.
        let name = text.strip_prefix("$(params.").unwrap_or(text);
        let name = name.strip_suffix("[*])").unwrap_or(name);
        let key = text.strip_prefix("$(").unwrap_or(text);
        let key = key.strip_suffix(')').unwrap_or(key);
        let key = key.strip_suffix("[*]").unwrap_or(key);
        self.arrays.contains_key(key) || self.arrays.contains_key(&format!("params.{name}"))
    }

    /// Substitutes variables in `when` expressions. An array is serialized as JSON in `input`, and
    /// expanded into separate items in `values`.
    pub fn apply_to_when(&self, expressions: &mut [WhenExpression], kinds: Kinds) {
        let arrays = kinds >= Kinds::StringsAndArrays;
        for when in expressions {
            if arrays && self.names_array(&when.input) {
                let mut items = vec![std::mem::take(&mut when.input)];
                self.apply_to_list(&mut items);
                // Escapes can make the JSON text several times as long as the items.
                let markup = items.iter().map(|item| item.matches(['<', '>', '&']).count());
                if self.budget.charge_size(5 * markup.sum::<usize>()).is_ok()
                    && self.budget.charge(&items).is_ok()
                {
                    when.input = escape_markup(&serde_json::Value::from(items).to_string());
                }
            } else {
                self.apply_to(&mut when.input);
            }
            self.apply_to(&mut when.cel);
            if arrays && when.values.iter().any(|value| self.names_array(value)) {
                self.apply_to_list(&mut when.values);
            } else {
                when.values.iter_mut().for_each(|value| self.apply_to(value));
            }
        }
    }
}

fn array_size(items: &[String]) -> usize {
    items.iter().map(|item| ELEMENT_SIZE + item.len()).sum()
}

fn object_size(entries: &BTreeMap<String, String>) -> usize {
    let sizes = entries.iter().map(|(key, value)| 2 * ELEMENT_SIZE + key.len() + value.len());
    OBJECT_SIZE + sizes.sum::<usize>()
}

/// Escapes `<`, `>` and `&` in JSON text as `\u003c` and so on, like Go's JSON encoder.
pub fn escape_markup(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    for character in json.chars() {
        match character {
            '<' => text.push_str("\\u003c"),
            '>' => text.push_str("\\u003e"),
            '&' => text.push_str("\\u0026"),
            '\u{2028}' => text.push_str("\\u2028"),
            '\u{2029}' => text.push_str("\\u2029"),
            other => text.push(other),
        }
    }
    text
}

#[cfg(test)]
mod tests;
