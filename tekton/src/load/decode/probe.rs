//! Determines the Go type of a list's items, for Go's error message about a value that is not a
//! list.

use serde::de::{DeserializeSeed, Deserializer, SeqAccess, Visitor};
use serde::forward_to_deserialize_any;

use super::DeserializeError;
use crate::load::go;

/// A dummy deserializer that finds the Go type name of a list's elements, for error messages. The
/// first field receives the type name. The second is the Go package of Tekton's types.
pub(super) struct ElementProbe<'p>(pub(super) &'p mut String, pub(super) &'static str);

impl<'de> SeqAccess<'de> for ElementProbe<'_> {
    type Error = DeserializeError;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, DeserializeError> {
        // This always returns an error, which is ignored because the type is already recorded.
        let _ = seed.deserialize(TypeProbe(self.0, self.1));
        Ok(None)
    }
}

struct TypeProbe<'p>(&'p mut String, &'static str);

impl TypeProbe<'_> {
    fn record<T>(self, go_type: &str) -> Result<T, DeserializeError> {
        go_type.clone_into(self.0);
        Err(DeserializeError(String::new()))
    }
}

impl<'de> Deserializer<'de> for TypeProbe<'_> {
    type Error = DeserializeError;

    fn deserialize_any<V: Visitor<'de>>(self, _visitor: V) -> Result<V::Value, DeserializeError> {
        self.record("interface {}")
    }

    fn deserialize_string<V: Visitor<'de>>(
        self,
        _visitor: V,
    ) -> Result<V::Value, DeserializeError> {
        self.record("string")
    }

    fn deserialize_i64<V: Visitor<'de>>(self, _visitor: V) -> Result<V::Value, DeserializeError> {
        self.record("int64")
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        _fields: &'static [&'static str],
        _visitor: V,
    ) -> Result<V::Value, DeserializeError> {
        let go_type = go::qualified(name, self.1);
        self.record(&go_type)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i128 u8 u16 u32 u64 u128 f32 f64 char str bytes byte_buf option unit
        unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}
