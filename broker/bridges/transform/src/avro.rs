//! Avro's binary encoding. `apache_avro` parses the schema. This module reads and writes the data, to limit the depth
//! and the total size of a value.

mod decode;
mod encode;

use crate::SchemaText;
use apache_avro::Schema;
use apache_avro::schema::{InnerDecimalSchema, Name, UuidSchema};
use std::collections::HashMap;

const TRUNCATED: &str = "the Avro data is truncated or does not match the schema";

#[derive(Debug)]
pub(crate) struct Avro {
    root: Type,
    named: HashMap<Name, Type>,
}

/// A size is that of a `fixed` type.
#[derive(Debug)]
enum Type {
    Null,
    Boolean,
    Int,
    Long,
    Timestamp { unit_ns: i128 },
    Float,
    Double,
    String,
    Uuid,
    Bytes(Option<usize>),
    Decimal { precision: usize, scale: usize, size: Option<usize> },
    Enum(Vec<String>),
    Array(Box<Type>),
    Map(Box<Type>),
    Union(Vec<Type>),
    Record(Vec<Field>),
    Named(Name),
}

#[derive(Debug)]
struct Field {
    name: String,
    kind: Type,
    /// In JSON.
    default: Option<String>,
}

impl Avro {
    pub(crate) fn compile(source: SchemaText<'_>) -> Result<Self, apache_avro::Error> {
        let (root, others) =
            Schema::parse_str_with_list(source.text, source.references.iter().map(|(_, text)| text))?;
        let mut avro = Self { root: Type::Null, named: HashMap::new() };
        for schema in others.iter().chain([&root]) {
            avro.root = avro.convert(schema);
        }
        Ok(avro)
    }

    fn convert(&mut self, schema: &Schema) -> Type {
        let kind = match schema {
            Schema::Ref { name } => return Type::Named(name.clone()),
            Schema::Null => Type::Null,
            Schema::Boolean => Type::Boolean,
            Schema::Int | Schema::Date | Schema::TimeMillis => Type::Int,
            Schema::Long
            | Schema::TimeMicros
            | Schema::LocalTimestampMillis
            | Schema::LocalTimestampMicros
            | Schema::LocalTimestampNanos => Type::Long,
            Schema::TimestampMillis => Type::Timestamp { unit_ns: 1_000_000 },
            Schema::TimestampMicros => Type::Timestamp { unit_ns: 1_000 },
            Schema::TimestampNanos => Type::Timestamp { unit_ns: 1 },
            Schema::Float => Type::Float,
            Schema::Double => Type::Double,
            Schema::String => Type::String,
            Schema::Uuid(UuidSchema::String) => Type::Uuid,
            Schema::Bytes | Schema::BigDecimal | Schema::Uuid(UuidSchema::Bytes) => Type::Bytes(None),
            Schema::Fixed(fixed) | Schema::Duration(fixed) | Schema::Uuid(UuidSchema::Fixed(fixed)) => {
                Type::Bytes(Some(fixed.size))
            }
            Schema::Decimal(decimal) => {
                let size = if let InnerDecimalSchema::Fixed(fixed) = &decimal.inner {
                    Some(fixed.size)
                } else {
                    None
                };
                Type::Decimal { precision: decimal.precision.get(), scale: decimal.scale, size }
            }
            Schema::Enum(all) => Type::Enum(all.symbols.clone()),
            Schema::Array(array) => Type::Array(Box::new(self.convert(&array.items))),
            Schema::Map(map) => Type::Map(Box::new(self.convert(&map.types))),
            Schema::Union(union) => {
                Type::Union(union.variants().iter().map(|one| self.convert(one)).collect())
            }
            Schema::Record(record) => {
                let fields = record.fields.iter().map(|field| Field {
                    name: field.name.clone(),
                    kind: self.convert(&field.schema),
                    default: field.default.as_ref().map(ToString::to_string),
                });
                Type::Record(fields.collect())
            }
        };
        let Some(name) = schema.name() else { return kind };
        self.named.insert(name.clone(), kind);
        Type::Named(name.clone())
    }

    fn find(&self, name: &Name) -> Result<&Type, String> {
        self.named.get(name).ok_or_else(|| format!("the schema does not define {name}"))
    }
}

/// Writes a zigzag varint.
pub(crate) fn write_long(number: i64, output: &mut Vec<u8>) {
    prost::encoding::encode_varint(((number << 1) ^ (number >> 63)).cast_unsigned(), output);
}

pub(crate) fn read_long(input: &mut &[u8]) -> Result<i64, &'static str> {
    let zigzag = prost::encoding::decode_varint(input).map_err(|_| TRUNCATED)?;
    Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
}
