//! Validates JSON. A recursive schema can need exponential time, so a second validator measures the cost first.

use crate::SchemaText;
use crate::cost::{BUDGET, REMAINING, VALUE_COST, spend};
use jsonschema::{Keyword, PatternOptions, Retrieve, Uri, ValidationError, Validator};
use serde_json::{Value, json};
use std::error::Error;

const EXHAUSTED: &str = "tidemillExhausted";
/// The error of each failed branch has a copy of its value.
const ERROR_BUDGET: usize = 64 << 10;

#[derive(Debug)]
pub(crate) struct JsonSchema {
    validator: Validator,
    /// Each reference costs the size of its value, and is skipped without a budget. `None` without references.
    metered: Option<Validator>,
}

/// Resolves `$ref` without I/O.
struct References(Vec<(String, Value)>);

/// A keyword that charges for a value, and accepts it if the budget is used up.
struct Exhausted;

impl JsonSchema {
    pub(crate) fn compile(source: SchemaText<'_>) -> Result<Self, String> {
        let parse = |text: &str| serde_json::from_str::<Value>(text).map_err(|error| error.to_string());
        let references = source.references.iter().map(|(name, text)| Ok((name.clone(), parse(text)?)));
        let (mut root, mut references) =
            (parse(source.text)?, references.collect::<Result<Vec<_>, String>>()?);
        let validator = build(&root, references.clone())?;
        let count: usize =
            references.iter_mut().map(|(_, schema)| schema).chain([&mut root]).map(meter).sum();
        Ok(Self { validator, metered: (count > 0).then(|| build(&root, references)).transpose()? })
    }

    pub(crate) fn validate<'a>(&self, json: &'a [u8]) -> Result<&'a [u8], String> {
        let value: Value =
            serde_json::from_slice(json).map_err(|error| format!("the payload is not JSON: {error}"))?;
        if !self.fits(2 * BUDGET, |metered| metered.is_valid(&value)) {
            return Err("the validation exceeds its cost limit".to_owned());
        }
        if self.validator.is_valid(&value) {
            return Ok(json);
        }
        if json.len() < ERROR_BUDGET
            && self.fits(ERROR_BUDGET, |metered| metered.validate(&value).is_ok())
            && let Err(error) = self.validator.validate(&value)
        {
            return Err(format!("#{}: {}", error.instance_path(), error.masked()));
        }
        Err("the value does not match the schema".to_owned())
    }

    fn fits(&self, budget: usize, run: impl Fn(&Validator) -> bool) -> bool {
        REMAINING.set(budget);
        self.metered.as_ref().map(run);
        REMAINING.get() > 0
    }
}

fn build(root: &Value, references: Vec<(String, Value)>) -> Result<Validator, String> {
    // This engine matches in linear time.
    let options = jsonschema::options()
        .with_pattern_options(PatternOptions::regex())
        .with_keyword(EXHAUSTED, |_, _, _| Ok(Box::new(Exhausted)));
    options
        .with_retriever(References(references))
        .with_base_uri("registry:///")
        .build(root)
        .map_err(|error| error.to_string())
}

/// Puts [`Exhausted`] before each reference. Returns their number.
fn meter(schema: &mut Value) -> usize {
    let Value::Object(keywords) = schema else {
        return schema.as_array_mut().into_iter().flatten().map(meter).sum();
    };
    let mut count = keywords.values_mut().map(meter).sum();
    for name in ["$ref", "$dynamicRef", "$recursiveRef"] {
        if keywords.get(name).is_some_and(Value::is_string) {
            let guarded = json!({"anyOf": [{EXHAUSTED: true}, {name: keywords.remove(name)}]});
            if let Value::Array(all) = keywords.entry("allOf").or_insert(json!([])) {
                all.push(guarded);
            }
            count += 1;
        }
    }
    count
}

fn spend_on(value: &Value) -> bool {
    spend(VALUE_COST + value.as_str().map_or(0, str::len))
        && value.as_array().is_none_or(|items| items.iter().all(spend_on))
        && value
            .as_object()
            .is_none_or(|map| map.iter().all(|(key, value)| spend(key.len()) && spend_on(value)))
}

impl<'i> Keyword<'i> for Exhausted {
    fn validate(&self, value: &'i Value) -> Result<(), ValidationError<'i>> {
        if self.is_valid(value) { Ok(()) } else { Err(ValidationError::custom("")) }
    }

    fn is_valid(&self, value: &'i Value) -> bool {
        !spend_on(value)
    }
}

impl Retrieve for References {
    fn retrieve(&self, uri: &Uri<String>) -> Result<Value, Box<dyn Error + Send + Sync>> {
        let is_named = |name: &str| {
            uri.as_str()
                .strip_suffix(name.trim_start_matches(['.', '/']))
                .is_some_and(|base| base.is_empty() || base.ends_with('/'))
        };
        let found = self.0.iter().filter(|(name, _)| is_named(name)).max_by_key(|(name, _)| name.len());
        Ok(found.ok_or("it is not a reference of the schema in a registry")?.1.clone())
    }
}
