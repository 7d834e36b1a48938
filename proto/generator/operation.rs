//! Reads the declaration of an API operation: its `rpc`, its comment, and the options that
//! `tenon/options.proto` defines.

use protox::prost_reflect::{
    DynamicMessage, FileDescriptor, MethodDescriptor, ReflectMessage, Value,
};

use super::Result;

/// A gRPC method with its options.
pub struct Operation {
    pub method: MethodDescriptor,
    /// The name in the form `package.Service/Method`.
    pub full_name: String,
    /// The name of the methods of `Api` and of the client.
    pub name: String,
    /// The label in the metrics of gRPC requests.
    pub metric: String,
    pub comment: String,
    /// The first sentence of the comment, without its full stop.
    pub summary: String,
    /// The other sentences of the comment.
    pub details: String,
    /// The option `tenon.operation`.
    pub options: Options,
    /// The option `tenon.http`.
    pub http: Option<Options>,
}

impl Operation {
    /// Fails if the method has no comment, or lacks a required option.
    pub fn new(method: MethodDescriptor) -> Result<Operation> {
        let full_name = format!("{}/{}", method.parent_service().full_name(), method.name());
        let required = ["role", "scope", "effect"];
        let options = Options::find(&method.options(), "tenon.operation")
            .filter(|options| required.iter().all(|field| options.0.has_field_by_name(field)))
            .ok_or_else(|| {
                format!(
                    "{full_name} needs the option (tenon.operation) with role, scope and effect"
                )
            })?;
        let comment = comment(&method.parent_file(), method.path(), &full_name)?;
        let (summary, details) =
            comment.split_once(". ").unwrap_or((comment.trim_end_matches('.'), ""));
        let name = options.text("name").unwrap_or_else(|| snake_case(method.name()));
        Ok(Operation {
            metric: options.text("metric").unwrap_or_else(|| name.clone()),
            summary: summary.to_owned(),
            details: details.to_owned(),
            http: Options::find(&method.options(), "tenon.http"),
            method,
            full_name,
            name,
            comment,
            options,
        })
    }

    /// Returns `(Request) -> Response` with the paths of the Rust types.
    pub fn signature(&self) -> String {
        let request = rust_path(self.method.input().full_name());
        format!("({request}) -> {}", rust_path(self.method.output().full_name()))
    }
}

/// The value of an option whose type is a message.
pub struct Options(DynamicMessage);

impl Options {
    fn find(all: &DynamicMessage, name: &str) -> Option<Options> {
        extension(all, name)?.as_message().cloned().map(Options)
    }

    /// Returns whether a boolean option is true.
    pub fn is_set(all: &DynamicMessage, name: &str) -> bool {
        extension(all, name) == Some(&Value::Bool(true))
    }

    pub fn flag(&self, field: &str) -> bool {
        self.0.has_field_by_name(field)
    }

    /// Returns a string, or `None` if it is empty.
    pub fn text(&self, field: &str) -> Option<String> {
        let value = self.0.get_field_by_name(field)?;
        value.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
    }

    pub fn texts(&self, field: &str) -> Vec<String> {
        let value = self.0.get_field_by_name(field);
        let items = value.iter().filter_map(|value| value.as_list()).flatten();
        items.filter_map(Value::as_str).map(str::to_owned).collect()
    }

    /// Returns the name of the value of an enum, such as `VIEWER`.
    pub fn variant(&self, field: &str) -> String {
        let find = || {
            let number = self.0.get_field_by_name(field)?.as_enum_number()?;
            self.0.descriptor().get_field_by_name(field)?.kind().as_enum()?.get_value(number)
        };
        find().map(|value| value.name().to_owned()).unwrap_or_default()
    }
}

fn extension<'a>(options: &'a DynamicMessage, name: &str) -> Option<&'a Value> {
    options.extensions().find(|(option, _)| option.full_name() == name).map(|(_, value)| value)
}

/// Returns the comment above the item at `path` as one line. Fails if it has none.
pub fn comment(file: &FileDescriptor, path: &[i32], item: &str) -> Result<String> {
    let source = file.file_descriptor_proto().source_code_info.iter();
    let location = source.flat_map(|info| &info.location).find(|location| location.path == path);
    let text = location.and_then(|location| location.leading_comments.as_deref());
    let text =
        text.ok_or_else(|| format!("{item} needs a comment, which documents it for users"))?;
    Ok(text.split_whitespace().collect::<Vec<_>>().join(" "))
}

/// Returns the path of a package or a message in this crate.
pub fn rust_path(full_name: &str) -> String {
    format!("$crate::{}", full_name.trim_start_matches("tenon.").replace('.', "::"))
}

pub fn snake_case(camel_case: &str) -> String {
    let mut name = String::new();
    for letter in camel_case.chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}
