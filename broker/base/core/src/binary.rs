//! The field encodings of the versioned storage formats: unsigned LEB128 numbers, and length-prefixed bytes and
//! strings. A corrupt length never causes a read beyond the input or an allocation of that size.

use bytes::{Buf, Bytes};
use bytestring::ByteString;

/// The bytes do not match the format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    #[error("data is truncated in {field}")]
    Truncated { field: &'static str },
    /// A number or tag that this version does not know.
    #[error("{field} has the unknown value {value}")]
    Unknown { field: &'static str, value: u64 },
    /// A log record has a version that this release cannot read.
    #[error("record version has the unknown value {version}")]
    RecordVersion { version: u8 },
    /// Text is not UTF-8, or not a topic.
    #[error("{field} is not valid text")]
    Text { field: &'static str },
    #[error("{bytes} unexpected bytes after the last field")]
    Trailing { bytes: usize },
}

/// Reads fields in order. Slices share memory with the input.
#[derive(Debug, Clone)]
pub struct Reader {
    input: Bytes,
}

impl Reader {
    #[must_use]
    pub fn new(input: Bytes) -> Self {
        Self { input }
    }

    /// One byte.
    ///
    /// # Errors
    ///
    /// [`FormatError::Truncated`] at the end of the input, as for all fields.
    #[inline]
    pub fn u8(&mut self, field: &'static str) -> Result<u8, FormatError> {
        let byte = *self.input.first().ok_or(FormatError::Truncated { field })?;
        self.input.advance(1);
        Ok(byte)
    }

    /// Eight bytes, little endian.
    ///
    /// # Errors
    ///
    /// [`FormatError::Truncated`].
    #[inline]
    pub fn u64(&mut self, field: &'static str) -> Result<u64, FormatError> {
        self.input.try_get_u64_le().map_err(|_| FormatError::Truncated { field })
    }

    /// Sixteen bytes, little endian.
    ///
    /// # Errors
    ///
    /// [`FormatError::Truncated`].
    pub fn u128(&mut self, field: &'static str) -> Result<u128, FormatError> {
        self.input.try_get_u128_le().map_err(|_| FormatError::Truncated { field })
    }

    /// A LEB128 number of at most ten bytes.
    ///
    /// # Errors
    ///
    /// [`FormatError::Truncated`], or [`FormatError::Unknown`] when it does not fit 64 bits.
    #[inline]
    pub fn number(&mut self, field: &'static str) -> Result<u64, FormatError> {
        let number = peek_number(&self.input, field);
        // An invalid number is also consumed.
        self.input.advance(number.map_or(self.input.len().min(10), |(_, length)| length));
        number.map(|(value, _)| value)
    }

    /// A number that must fit 32 bits.
    ///
    /// # Errors
    ///
    /// As [`Self::number`], and [`FormatError::Unknown`] when it is larger.
    #[inline]
    pub fn number_u32(&mut self, field: &'static str) -> Result<u32, FormatError> {
        let value = self.number(field)?;
        u32::try_from(value).map_err(|_| FormatError::Unknown { field, value })
    }

    /// A number that must fit 16 bits.
    ///
    /// # Errors
    ///
    /// As [`Self::number`], and [`FormatError::Unknown`] when it is larger.
    pub fn number_u16(&mut self, field: &'static str) -> Result<u16, FormatError> {
        let value = self.number(field)?;
        u16::try_from(value).map_err(|_| FormatError::Unknown { field, value })
    }

    /// Length-prefixed bytes.
    ///
    /// # Errors
    ///
    /// [`FormatError::Truncated`].
    #[inline]
    pub fn bytes(&mut self, field: &'static str) -> Result<Bytes, FormatError> {
        let length = self.number(field)?;
        match usize::try_from(length) {
            Ok(length) if length <= self.input.len() => Ok(self.input.split_to(length)),
            _ => Err(FormatError::Truncated { field }),
        }
    }

    /// Length-prefixed UTF-8.
    ///
    /// # Errors
    ///
    /// [`FormatError::Truncated`] or [`FormatError::Text`].
    #[inline]
    pub fn text(&mut self, field: &'static str) -> Result<ByteString, FormatError> {
        ByteString::try_from(self.bytes(field)?).map_err(|_| FormatError::Text { field })
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.input.is_empty()
    }

    pub(crate) fn into_rest(self) -> Bytes {
        self.input
    }

    /// Checks that everything was read.
    ///
    /// # Errors
    ///
    /// [`FormatError::Trailing`] when bytes are left.
    pub fn finish(self) -> Result<(), FormatError> {
        if self.input.is_empty() { Ok(()) } else { Err(FormatError::Trailing { bytes: self.input.len() }) }
    }
}

/// The LEB128 number at the start of `input`, and its length.
#[inline]
pub(crate) fn peek_number(input: &[u8], field: &'static str) -> Result<(u64, usize), FormatError> {
    let mut value = 0_u64;
    for (index, byte) in input.iter().enumerate() {
        if index == 9 && *byte > 1 {
            return Err(FormatError::Unknown { field, value: u64::MAX });
        }
        value |= u64::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return Ok((value, index + 1));
        }
    }
    Err(FormatError::Truncated { field })
}

/// Writes fields in order.
#[derive(Debug, Default)]
pub struct Writer {
    output: Vec<u8>,
}

impl Writer {
    #[must_use]
    pub fn with_capacity(capacity: usize) -> Self {
        Self { output: Vec::with_capacity(capacity) }
    }

    /// Starts with the version byte of a format.
    #[must_use]
    pub fn versioned(version: u8, capacity: usize) -> Self {
        let mut writer = Self::with_capacity(capacity);
        writer.u8(version);
        writer
    }

    #[inline]
    pub fn u8(&mut self, value: u8) {
        self.output.push(value);
    }

    /// Eight bytes, little endian.
    pub fn u64(&mut self, value: u64) {
        self.output.extend_from_slice(&value.to_le_bytes());
    }

    /// Sixteen bytes, little endian.
    pub fn u128(&mut self, value: u128) {
        self.output.extend_from_slice(&value.to_le_bytes());
    }

    /// A LEB128 number.
    #[inline]
    pub fn number(&mut self, mut value: u64) {
        while value >= 0x80 {
            let low = u8::try_from(value & 0x7f).expect("seven bits fit a byte");
            self.u8(low | 0x80);
            value >>= 7;
        }
        self.u8(u8::try_from(value).expect("the loop left seven bits"));
    }

    /// Length-prefixed bytes.
    #[inline]
    pub fn bytes(&mut self, value: &[u8]) {
        self.number(value.len() as u64);
        self.output.extend_from_slice(value);
    }

    /// Fields that are already encoded.
    #[inline]
    pub(crate) fn encoded(&mut self, fields: &[u8]) {
        self.output.extend_from_slice(fields);
    }

    /// Length-prefixed text.
    pub fn text(&mut self, value: &str) {
        self.bytes(value.as_bytes());
    }

    /// Forgets what was written and keeps the memory.
    pub fn clear(&mut self) {
        self.output.clear();
    }

    #[must_use]
    pub fn as_slice(&self) -> &[u8] {
        &self.output
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.output.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.output.is_empty()
    }

    #[must_use]
    pub fn finish(self) -> Bytes {
        self.output.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn what_was_written_is_read_again(numbers in proptest::collection::vec(any::<u64>(), 0..20), text in ".*") {
            let mut writer = Writer::versioned(1, 0);
            for number in &numbers {
                writer.number(*number);
            }
            writer.text(&text);

            let mut reader = Reader::new(writer.finish());
            prop_assert_eq!(reader.u8("version"), Ok(1));
            for number in &numbers {
                prop_assert_eq!(reader.number("number"), Ok(*number));
            }
            prop_assert_eq!(reader.text("text").unwrap(), text);
            prop_assert_eq!(reader.finish(), Ok(()));
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let mut reader = Reader::new(bytes.into());
            while !reader.is_empty() {
                if reader.text("text").is_err() {
                    let _ = reader.number("number");
                }
            }
        }
    }
}
