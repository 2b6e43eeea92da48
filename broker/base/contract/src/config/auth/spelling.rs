//! Keeps unquoted claim values and body fields, such as `007`, `1.10` and `no`, as they are written.
//!
//! These keys also accept lists or maps. The YAML parser therefore infers their type, which loses the spelling.

use super::Auth;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::Value;
use std::collections::BTreeMap;

impl Auth {
    /// Reads the numbers and booleans again, as strings, from the config file `text`.
    pub(crate) fn restore_spelling(&mut self, text: &str) -> Result<(), serde_saphyr::Error> {
        let mut maps = Vec::new();
        maps.extend(self.jwt.as_mut().map(|jwt| (vec!["auth", "jwt", "claims"], &mut jwt.claims)));
        if let Some(http) = &mut self.http {
            for (name, call) in [("login", &mut http.login), ("rights", &mut http.rights)] {
                maps.extend(call.as_mut().map(|call| (vec!["auth", "http", name, "body"], &mut call.body)));
            }
        }
        for (path, values) in maps.into_iter().filter(|(_, values)| values.values().any(is_inferred)) {
            serde_saphyr::with_deserializer_from_str(text, |yaml| {
                MapAt { path: &path, values }.deserialize(yaml)
            })?;
        }
        Ok(())
    }
}

fn is_inferred(value: &Value) -> bool {
    value.is_number() || value.is_boolean()
}

struct MapAt<'a> {
    path: &'a [&'a str],
    values: &'a mut BTreeMap<String, Value>,
}

impl<'de> DeserializeSeed<'de> for MapAt<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for MapAt<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(key) = map.next_key::<String>()? {
            match self.path {
                [first, path @ ..] if *first == key => {
                    map.next_value_seed(MapAt { path, values: &mut *self.values })?
                }
                [] if self.values.get(&key).is_some_and(is_inferred) => {
                    self.values.insert(key, Value::String(map.next_value()?));
                }
                _ => {
                    map.next_value::<IgnoredAny>()?;
                }
            }
        }
        Ok(())
    }
}
