//! Determines the fields and types of a struct from its `Deserialize` implementation, so that the
//! schema always matches the decoder.

use std::cell::RefCell;
use std::collections::BTreeMap;

use serde::de::value::StrDeserializer;
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::forward_to_deserialize_any;

use super::DeserializeError;

/// The type of a field in a Tekton or Kubernetes object, for the JSON schema.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum FieldType {
    #[default]
    Any,
    Bool,
    Integer,
    Text,
    Duration,
    /// A quantity such as `100m`, which can be a number or a string.
    Quantity,
    /// An integer or a string, such as the number or name of a port.
    IntOrText,
    List(Box<FieldType>),
    /// A mapping whose keys the author can choose. Contains the type of the values.
    Map(Box<FieldType>),
    /// A struct with this name, whose fields are in [`StructTypes`].
    Struct(&'static str),
}

/// The names and types of the fields of each struct. The key is the name of the struct.
#[derive(Debug, Default)]
pub struct StructTypes(BTreeMap<&'static str, Vec<(&'static str, FieldType)>>);

impl StructTypes {
    /// Records the fields of `T` and of all structs that it contains. Returns the type of `T`
    /// itself.
    pub fn add<'de, T: serde::Deserialize<'de>>(&mut self) -> FieldType {
        let (types, found) = (RefCell::new(std::mem::take(self)), RefCell::default());
        // The value and errors are ignored; only the requested types matter.
        let _ = T::deserialize(TypeRecorder { types: &types, found: &found });
        *self = types.into_inner();
        found.into_inner()
    }

    pub fn fields(&self, name: &str) -> &[(&'static str, FieldType)] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }
}

/// A deserializer that reads no data, and only records which types a struct requests for its
/// fields.
#[derive(Clone, Copy)]
struct TypeRecorder<'s> {
    types: &'s RefCell<StructTypes>,
    found: &'s RefCell<FieldType>,
}

impl TypeRecorder<'_> {
    fn record(self, found: FieldType) {
        *self.found.borrow_mut() = found;
    }
}

impl<'de> Deserializer<'de> for TypeRecorder<'_> {
    type Error = DeserializeError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DeserializeError> {
        visitor.visit_unit()
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DeserializeError> {
        self.record(FieldType::Bool);
        visitor.visit_bool(false)
    }

    fn deserialize_i32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DeserializeError> {
        self.record(FieldType::Integer);
        visitor.visit_i64(0)
    }

    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DeserializeError> {
        self.deserialize_i32(visitor)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DeserializeError> {
        self.record(FieldType::Text);
        visitor.visit_borrowed_str("")
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DeserializeError> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DeserializeError> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, DeserializeError> {
        self.record(match name {
            "GoDuration" => FieldType::Duration,
            "Quantity" => FieldType::Quantity,
            "IntOrString" => FieldType::IntOrText,
            _ => FieldType::Any,
        });
        match name {
            "IntOrString" => visitor.visit_borrowed_str(""),
            _ => visitor.visit_newtype_struct(StrDeserializer::new("0s")),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DeserializeError> {
        let item = RefCell::default();
        let value = visitor.visit_seq(SingleItem(Some(TypeRecorder { found: &item, ..self })));
        self.record(FieldType::List(Box::new(item.into_inner())));
        value
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DeserializeError> {
        let item = RefCell::default();
        let value = visitor.visit_map(SingleItem(Some(TypeRecorder { found: &item, ..self })));
        self.record(FieldType::Map(Box::new(item.into_inner())));
        value
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DeserializeError> {
        self.record(FieldType::Struct(name));
        // StructTypes can be recursive: a task of a Pipeline can contain a Pipeline.
        let is_known = self.types.borrow().0.contains_key(name);
        if !is_known {
            self.types.borrow_mut().0.insert(name, Vec::new());
        }
        let names = if is_known { [].iter() } else { fields.iter() };
        let found = RefCell::default();
        visitor.visit_map(Fields { probe: TypeRecorder { found: &found, ..self }, name, names })
    }

    forward_to_deserialize_any! {
        i8 i16 i128 u8 u16 u32 u64 u128 f32 f64 char bytes byte_buf unit unit_struct tuple
        tuple_struct enum identifier ignored_any
    }
}

/// Walks the fields of a struct to record their types.
struct Fields<'s> {
    probe: TypeRecorder<'s>,
    name: &'static str,
    names: std::slice::Iter<'static, &'static str>,
}

impl<'de> MapAccess<'de> for Fields<'_> {
    type Error = DeserializeError;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, DeserializeError> {
        let Some(field) = self.names.next() else {
            return Ok(None);
        };
        let mut types = self.probe.types.borrow_mut();
        types.0.entry(self.name).or_default().push((field, FieldType::Any));
        drop(types);
        seed.deserialize(StrDeserializer::new(field)).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(
        &mut self,
        seed: V,
    ) -> Result<V::Value, DeserializeError> {
        self.probe.record(FieldType::Any);
        let value = seed.deserialize(self.probe);
        let mut types = self.probe.types.borrow_mut();
        if let Some((_, last)) = types.0.get_mut(self.name).and_then(|fields| fields.last_mut()) {
            *last = self.probe.found.take();
        }
        value
    }
}

/// A dummy list or mapping with one item, used to discover the item type.
struct SingleItem<'s>(Option<TypeRecorder<'s>>);

impl<'de> SeqAccess<'de> for SingleItem<'_> {
    type Error = DeserializeError;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, DeserializeError> {
        self.0.take().map(|probe| seed.deserialize(probe)).transpose()
    }
}

impl<'de> MapAccess<'de> for SingleItem<'_> {
    type Error = DeserializeError;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, DeserializeError> {
        match self.0 {
            Some(_) => seed.deserialize(StrDeserializer::new("")).map(Some),
            None => Ok(None),
        }
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(
        &mut self,
        seed: V,
    ) -> Result<V::Value, DeserializeError> {
        match self.0.take() {
            Some(probe) => seed.deserialize(probe),
            None => Err(serde::de::Error::custom("the value was requested before its key")),
        }
    }
}
