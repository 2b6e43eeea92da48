//! The first bytes of a text, stored without an allocation.

use std::fmt;

/// `N` must be less than 255.
#[derive(Clone, Copy)]
pub(super) struct Text<const N: usize> {
    bytes: [u8; N],
    /// `N + 1` if the text is truncated.
    len: u8,
}

impl<const N: usize> Text<N> {
    #[inline]
    pub(super) fn set(&mut self, text: &str) {
        let kept = text.len().min(N);
        self.len = text.len().min(N + 1) as u8;
        self.bytes[..kept].copy_from_slice(&text.as_bytes()[..kept]);
    }

    pub(super) fn is_truncated(&self) -> bool {
        usize::from(self.len) > N
    }
}

impl<const N: usize> Default for Text<N> {
    fn default() -> Self {
        Self { bytes: [0; N], len: 0 }
    }
}

/// A truncated text ends with an ellipsis.
impl<const N: usize> fmt::Display for Text<N> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kept = &self.bytes[..usize::from(self.len).min(N)];
        formatter.write_str(kept.utf8_chunks().next().map_or("", |chunk| chunk.valid()))?;
        formatter.write_str(if self.is_truncated() { "…" } else { "" })
    }
}
