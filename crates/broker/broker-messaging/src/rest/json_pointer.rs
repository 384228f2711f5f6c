//! Finds a field of a JSON text (RFC 6901). It builds no tree, which could take many times the memory of the text.

use std::fmt;

use serde::{
    Deserializer as _,
    de::{MapAccess, SeqAccess, Visitor},
};
use serde_json::{Deserializer, value::RawValue};

/// `None` if there is no such field.
pub(crate) fn find<'a>(json: &'a RawValue, pointer: &str) -> Option<&'a RawValue> {
    pointer.split('/').skip(1).try_fold(json, |parent, token| {
        let name = token.replace("~1", "/").replace("~0", "~");
        Deserializer::from_str(parent.get()).deserialize_any(Child(&name)).ok()?
    })
}

/// Selects an object's field by its name, or an array's element by its index.
struct Child<'a>(&'a str);

impl<'de> Visitor<'de> for Child<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        // The last of that name, as the consumer's parser will most likely take it.
        let mut found = None;
        while let Some((name, value)) = fields.next_entry::<String, &RawValue>()? {
            if name == self.0 {
                found = Some(value);
            }
        }
        Ok(found)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Self::Value, A::Error> {
        let (wanted, mut index, mut found) = (self.0.parse::<usize>().ok(), 0, None);
        while let Some(element) = elements.next_element()? {
            if wanted == Some(index) {
                found = Some(element);
            }
            index += 1;
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_found_as_it_is_written() {
        let json =
            serde_json::from_str(r#" {"a": [0, {"b/~": 1.10}], "\u0069d": "x", "n": 1, "n": 2}"#).unwrap();
        for (pointer, found) in [
            ("/a/1/b~1~0", Some("1.10")),
            ("/id", Some(r#""x""#)),
            ("/n", Some("2")),
            ("/a/2", None),
            ("/a/b", None),
            ("/id/0", None),
            ("/", None),
        ] {
            assert_eq!(find(json, pointer).map(RawValue::get), found, "{pointer}");
        }
    }
}
