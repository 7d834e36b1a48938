//! Decodes a [`Node`] tree into typed objects, like Go's JSON decoder with `DisallowUnknownFields`
//! in Tekton's webhook: keys match in upper and lower case, null values count as missing, and
//! errors have the same messages.
//!
//! Go stops at the first error. This decoder records the error, uses an empty value instead, and
//! continues. The errors are in the same order as in Go (sorted by key), so the first one is the
//! error that Tekton would report.

mod collections;
mod fields;
mod lost_fields;
mod path;
mod probe;
mod report;
mod scalars;
mod shape;
pub mod types;

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use serde::de::{Deserializer, Visitor, value::StrDeserializer};
use serde::forward_to_deserialize_any;

use self::collections::{Entries, Items};
use self::fields::Fields;
use self::path::Path;
use self::probe::ElementProbe;
use self::scalars::whole;
use self::shape::StructTree;
use super::go;
use super::node::{Node, Span, Value};
use crate::codes;

/// The rules for fields that are unknown or belong to an older API version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecodeMode {
    /// True if unknown fields are errors, as in Tekton's objects. In other Kubernetes objects, they
    /// are only warnings.
    pub strict: bool,
    /// True if the document has the API version v1beta1, so that its fields are converted to v1.
    pub v1beta1: bool,
    /// True in files for Pipelines-as-Code. Even if `strict` is set, an unknown field is then only
    /// a warning, unless it is probably a mistake that changes what runs.
    pub lenient: bool,
}

impl DecodeMode {
    /// The rules for an object of `tekton.dev/v1`.
    pub const STRICT: DecodeMode = DecodeMode { strict: true, v1beta1: false, lenient: false };
}

/// An error or warning about a field of a document.
#[derive(Debug)]
pub struct Finding {
    pub code: &'static str,
    pub message: String,
    pub path: String,
    pub span: Span,
    pub help: Option<String>,
    /// True if Tekton's decoder stops at this error, and therefore reports no later one.
    pub aborts: bool,
    pub warning: bool,
}

/// A decoded document, and the errors and warnings about its fields.
pub struct DecodeResult<T> {
    pub value: T,
    /// The errors and warnings, in the order in which Tekton's decoder finds them.
    pub found: Vec<Finding>,
    /// The paths of fields that exist in the API version v1beta1, but were renamed or removed in
    /// v1.
    pub v1beta1_fields: Vec<String>,
    /// The memory of the value and of the items of its lists in bytes, without their texts. If it
    /// exceeds [`MAX_SIZE`](crate::budget::MAX_SIZE), the lists are incomplete.
    pub size: usize,
}

/// Converts a YAML document to the type `T`. `text` is the content of its file. If there are
/// errors, the value is incomplete.
pub fn decode<'de, T: serde::Deserialize<'de> + Default>(
    root: &'de Node,
    text: &str,
    mode: DecodeMode,
) -> DecodeResult<T> {
    let context = Context {
        mode,
        text,
        found: RefCell::default(),
        tree: StructTree::of::<T>,
        unknown_fields: Cell::new(0),
        v1beta1_fields: RefCell::default(),
        size: Cell::new(size_of::<T>()),
    };
    let decoder = Decoder { node: root, path: &Path::Root, owner: "", context: &context };
    let value = T::deserialize(decoder).unwrap_or_else(|error: DeserializeError| {
        // Only hand-written implementations of `Deserialize` return such errors.
        context.found.borrow_mut().push(Finding {
            code: codes::DECODE_VALUE,
            message: error.0,
            path: String::new(),
            span: root.span,
            help: None,
            aborts: true,
            warning: false,
        });
        T::default()
    });
    let mut v1beta1_fields = context.v1beta1_fields.into_inner();
    v1beta1_fields.sort();
    let found = context.found.into_inner();
    DecodeResult { value, found, v1beta1_fields, size: context.size.get() }
}

/// Maximum number of errors and warnings that are reported for a document.
const MAX_FINDINGS: usize = 100;

struct Context<'c> {
    mode: DecodeMode,
    text: &'c str,
    found: RefCell<Vec<Finding>>,
    /// Returns the structs that the document can contain.
    tree: fn() -> Arc<StructTree>,
    /// The number of unknown fields found so far. Only counted in files for Pipelines-as-Code.
    unknown_fields: Cell<usize>,
    v1beta1_fields: RefCell<Vec<String>>,
    /// See [`DecodeResult::size`].
    size: Cell<usize>,
}

impl Context<'_> {
    /// Returns true if another warning can be recorded without exceeding the limit.
    fn has_room(&self) -> bool {
        self.found.borrow().len() < MAX_FINDINGS
    }

    /// Returns true if another error can be recorded. Warnings never take the room of the first one.
    ///
    /// `aborts` marks an error at which Tekton's decoder would stop. The first such error is always
    /// recorded, because Tekton reports it.
    fn wants(&self, aborts: bool) -> bool {
        let found = self.found.borrow();
        self.has_room()
            || found.iter().all(|found| found.warning)
            || aborts && !found.iter().any(|found| found.aborts)
    }
}

/// A placeholder error type required by serde. Document errors are collected separately, so that
/// decoding can continue.
#[derive(Debug)]
struct DeserializeError(String);

impl std::fmt::Display for DeserializeError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for DeserializeError {}

impl serde::de::Error for DeserializeError {
    fn custom<T: std::fmt::Display>(message: T) -> Self {
        DeserializeError(message.to_string())
    }
}

#[derive(Clone, Copy)]
struct Decoder<'de, 'c> {
    node: &'de Node,
    path: &'c Path<'c>,
    /// The name of the struct whose field is being decoded.
    owner: &'static str,
    context: &'c Context<'c>,
}

impl<'de> Deserializer<'de> for Decoder<'de, '_> {
    type Error = DeserializeError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DeserializeError> {
        match &self.node.value {
            Value::Null => visitor.visit_unit(),
            Value::Bool(value) => visitor.visit_bool(*value),
            Value::Int(value) => visitor.visit_i64(*value),
            Value::Uint(value) => visitor.visit_u64(*value),
            Value::Float(value) => match whole(*value) {
                Some(value) => visitor.visit_i64(value),
                None => visitor.visit_f64(*value),
            },
            Value::String(text) => visitor.visit_borrowed_str(text),
            Value::Seq(items) => visitor.visit_seq(Items::new(self, items)),
            Value::Map(entries) => visitor.visit_map(Entries::new(self, entries)),
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DeserializeError> {
        match self.node.value {
            Value::Bool(value) => visitor.visit_bool(value),
            Value::Null => visitor.visit_bool(false),
            _ => {
                self.report_type_mismatch("bool");
                visitor.visit_bool(false)
            }
        }
    }

    fn deserialize_i32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DeserializeError> {
        let go_type = go::int_type(self.owner, self.path.field());
        let value = self.integer(go_type, i32::MIN.into(), i32::MAX.into());
        visitor.visit_i64(value)
    }

    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DeserializeError> {
        visitor.visit_i64(self.integer("int64", i64::MIN, i64::MAX))
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DeserializeError> {
        match &self.node.value {
            Value::String(text) => visitor.visit_borrowed_str(text),
            Value::Null => visitor.visit_borrowed_str(""),
            _ => {
                self.report_type_mismatch(&go::string_type(
                    self.owner,
                    self.path.field(),
                    self.package(),
                ));
                visitor.visit_borrowed_str("")
            }
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DeserializeError> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DeserializeError> {
        if self.node.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, DeserializeError> {
        match name {
            "GoDuration" => visitor.visit_newtype_struct(StrDeserializer::new(self.duration())),
            "ParamValue" => {
                self.warn_about_param_type();
                visitor.visit_newtype_struct(self)
            }
            "Quantity" => visitor.visit_newtype_struct(StrDeserializer::new(&self.quantity())),
            "IntOrString" => match self.node.value {
                Value::String(_) | Value::Null => self.deserialize_str(visitor),
                _ => self.deserialize_i32(visitor),
            },
            _ => visitor.visit_newtype_struct(self),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DeserializeError> {
        match &self.node.value {
            Value::Seq(items) => visitor.visit_seq(Items::new(self, items)),
            Value::Null => visitor.visit_seq(Items::new(self, &[])),
            _ => {
                let mut element = String::new();
                let value = visitor.visit_seq(ElementProbe(&mut element, self.package()))?;
                self.report_type_mismatch(&go::list_type(
                    self.path.field(),
                    &element,
                    self.package(),
                ));
                Ok(value)
            }
        }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DeserializeError> {
        match &self.node.value {
            Value::Map(entries) => visitor.visit_map(Entries::new(self, entries)),
            Value::Null => visitor.visit_map(Entries::new(self, &[])),
            _ => {
                self.report_type_mismatch(&go::map_type(self.path.field(), self.package()));
                visitor.visit_map(Entries::new(self, &[]))
            }
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DeserializeError> {
        let entries = match &self.node.value {
            Value::Map(entries) => entries.as_slice(),
            Value::Null => &[],
            _ => {
                self.report_type_mismatch(&go::qualified(name, self.package()));
                &[]
            }
        };
        visitor.visit_map(Fields::new(self, name, fields, entries))
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(
        self,
        visitor: V,
    ) -> Result<V::Value, DeserializeError> {
        visitor.visit_unit()
    }

    forward_to_deserialize_any! {
        i8 i16 i128 u8 u16 u32 u64 u128 f32 f64 char bytes byte_buf unit unit_struct tuple
        tuple_struct enum identifier
    }
}
