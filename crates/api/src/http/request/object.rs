//! JSON objects, and nothing else, where objects are meant. What serde derives for a struct takes an array as well, its
//! members by position: a client that sends one would have it read as something that no document describes.
//!
//! Of long texts and names a refusal shows no more than the beginning. serde's own would hold them whole.

use std::fmt;
use std::marker::PhantomData;

use serde::de::value::MapAccessDeserializer;
use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, Error, IntoDeserializer, MapAccess, Unexpected,
    Visitor,
};

use super::query::{SHOWN_BYTES_MAX, shown};

/// A `T` that stands as an object.
pub(crate) struct Object<T>(pub(crate) T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ObjectVisitor<T>(PhantomData<T>);

        impl<'de, T: Deserialize<'de>> Visitor<'de> for ObjectVisitor<T> {
            type Value = Object<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_str<E: Error>(self, _: &str) -> Result<Self::Value, E> {
                Err(refuse_text(&self))
            }

            fn visit_map<A: MapAccess<'de>>(self, members: A) -> Result<Self::Value, A::Error> {
                T::deserialize(MapAccessDeserializer::new(Members(members))).map(Object)
            }
        }
        // To `deserialize_map` serde_json refuses a text by itself.
        deserializer.deserialize_any(ObjectVisitor(PhantomData))
    }
}

/// The refusal of a text where this visitor expects something else.
pub(crate) fn refuse_text<'de, E: Error>(visitor: &impl Visitor<'de>) -> E {
    E::invalid_type(Unexpected::Other("a string"), visitor)
}

/// The members of an object, whose long names are cut: a struct names those that it does not know.
struct Members<A>(A);

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Members<A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        self.0.next_key_seed(Name(seed))
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.0.next_value_seed(seed)
    }
}

struct Name<K>(K);

impl<'de, K: DeserializeSeed<'de>> DeserializeSeed<'de> for Name<K> {
    type Value = K::Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<K::Value, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl<'de, K: DeserializeSeed<'de>> Visitor<'de> for Name<K> {
    type Value = K::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a name")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<K::Value, E> {
        if name.len() <= SHOWN_BYTES_MAX {
            self.0.deserialize(name.into_deserializer())
        } else {
            self.0.deserialize(shown(name.as_bytes()).into_deserializer())
        }
    }
}
