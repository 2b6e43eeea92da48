//! The encoding of stream state and tokens.
//!
//! A value is a version, followed by the fields in the order of `fields!` or `variants!`. Numbers are LEB128, except
//! that 128-bit numbers are little endian. Lists, maps and strings start with their length. An option starts with 0 or
//! 1, and a variant with its number.

use super::timestamp::Timestamp;
use crate::binary::{FormatError, Reader, Writer};
use crate::message::Message;
use crate::partition::Partition;
use crate::state::{STATE_VERSION, read_version_1};
use crate::topic::TopicFilter;
use bytes::Bytes;
use bytestring::ByteString;
use std::collections::BTreeMap;
use std::sync::Arc;

pub trait Field: Sized {
    fn write(&self, writer: &mut Writer);

    /// # Errors
    ///
    /// [`FormatError`], which names `field` or a field inside it.
    fn read(reader: &mut Reader, field: &'static str) -> Result<Self, FormatError>;

    /// With the version before it.
    fn to_bytes(&self) -> Bytes {
        let mut writer = Writer::versioned(STATE_VERSION, 64);
        self.write(&mut writer);
        writer.finish()
    }

    /// # Errors
    ///
    /// [`FormatError`]: damaged, or of a newer version.
    fn from_bytes(bytes: Bytes) -> Result<Self, FormatError> {
        let mut reader = read_version_1(bytes, "version")?;
        let value = Self::read(&mut reader, "value")?;
        reader.finish().map(|()| value)
    }
}

/// Implements [`Field`] by two closures.
#[macro_export]
macro_rules! field {
    ($type:ty, |$value:ident, $writer:ident| $write:expr, |$reader:ident, $field:pat_param| $read:expr) => {
        impl $crate::stream::field::Field for $type {
            fn write(&self, $writer: &mut $crate::binary::Writer) {
                let $value = self;
                $write
            }

            fn read(
                $reader: &mut $crate::binary::Reader,
                $field: &'static str,
            ) -> Result<Self, $crate::binary::FormatError> {
                $read
            }
        }
    };
}

/// Implements [`Field`] for a struct. A field after a semicolon is not encoded, and is read as its default.
#[macro_export]
macro_rules! fields {
    ($type:ident { $($name:ident),* $(,)? $(; $skipped:ident)? }) => {
        $crate::stream::field::field!(
            $type,
            |value, writer| { $($crate::stream::field::Field::write(&value.$name, writer);)* },
            |reader, _| Ok(Self {
                $($name: $crate::stream::field::Field::read(reader, stringify!($name))?,)*
                $($skipped: Default::default(),)?
            })
        );
    };
}

/// Implements [`Field`] for an enum.
macro_rules! variants {
    ($type:ident { $($tag:literal => $variant:ident $(($one:ident))? $({ $($name:ident),* })?),* $(,)? }) => {
        $crate::stream::field::field!(
            $type,
            |value, writer| match value {
                $(Self::$variant $(($one))? $({ $($name),* })? => {
                    writer.u8($tag);
                    $($crate::stream::field::Field::write($one, writer);)?
                    $($($crate::stream::field::Field::write($name, writer);)*)?
                })*
            },
            |reader, field| match reader.u8(field)? {
                $($tag => Ok(Self::$variant
                    $(($crate::stream::field::Field::read(reader, stringify!($one))?))?
                    $({ $($name: $crate::stream::field::Field::read(reader, stringify!($name))?),* })?
                ),)*
                tag => Err($crate::binary::FormatError::Unknown { field, value: tag.into() }),
            }
        );
    };
}

pub(super) use variants;
pub use {field, fields};

field!(bool, |value, writer| writer.u8((*value).into()), |reader, field| Ok(reader.u8(field)? != 0));
field!(u16, |value, writer| writer.number((*value).into()), |reader, field| reader.number_u16(field));
field!(u32, |value, writer| writer.number((*value).into()), |reader, field| reader.number_u32(field));
field!(u64, |value, writer| writer.number(*value), |reader, field| reader.number(field));
field!(usize, |value, writer| writer.number(*value as u64), |reader, field| {
    Ok(reader.number(field)?.try_into().unwrap_or(Self::MAX))
});
field!(u128, |value, writer| writer.u128(*value), |reader, field| reader.u128(field));
field!(Timestamp, |value, writer| writer.u128(value.0), |reader, field| reader.u128(field).map(Self));
field!(Partition, |value, writer| value.0.write(writer), |reader, field| reader.number_u16(field).map(Self));
field!(String, |value, writer| writer.text(value), |reader, field| Ok(reader.text(field)?.into()));
// A name is kept for long, and must not keep its frame alive.
field!(ByteString, |value, writer| writer.text(value), |reader, field| Ok((*reader.text(field)?).into()));
field!(TopicFilter, |value, writer| writer.text(value.as_str()), |reader, field| {
    Self::parse(reader.text(field)?).map_err(|_| FormatError::Text { field })
});
field!(Arc<Message>, |value, writer| writer.bytes(&value.encode()), |reader, field| {
    Message::decode(reader.bytes(field)?).map(Self::new)
});

impl<T: Field> Field for Option<T> {
    fn write(&self, writer: &mut Writer) {
        self.is_some().write(writer);
        self.iter().for_each(|value| value.write(writer));
    }

    fn read(reader: &mut Reader, field: &'static str) -> Result<Self, FormatError> {
        bool::read(reader, field)?.then(|| T::read(reader, field)).transpose()
    }
}

impl<A: Field, B: Field> Field for (A, B) {
    fn write(&self, writer: &mut Writer) {
        self.0.write(writer);
        self.1.write(writer);
    }

    fn read(reader: &mut Reader, field: &'static str) -> Result<Self, FormatError> {
        Ok((A::read(reader, field)?, B::read(reader, field)?))
    }
}

impl<T: Field> Field for Vec<T> {
    fn write(&self, writer: &mut Writer) {
        self.len().write(writer);
        self.iter().for_each(|value| value.write(writer));
    }

    fn read(reader: &mut Reader, field: &'static str) -> Result<Self, FormatError> {
        (0..reader.number(field)?).map(|_| T::read(reader, field)).collect()
    }
}

impl<K: Field + Ord, V: Field> Field for BTreeMap<K, V> {
    fn write(&self, writer: &mut Writer) {
        self.len().write(writer);
        for (key, value) in self {
            key.write(writer);
            value.write(writer);
        }
    }

    fn read(reader: &mut Reader, field: &'static str) -> Result<Self, FormatError> {
        Ok(Vec::read(reader, field)?.into_iter().collect())
    }
}
