//! The storage format, and what a process does with a store of another format.

/// The format that this release writes on every store. It reads all earlier formats.
pub const STORAGE_FORMAT: u16 = 4;

/// What a process does with a store of an older format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OlderFormat {
    /// Marks the store with [`STORAGE_FORMAT`] before any other write. Older releases then reject it.
    #[default]
    Migrate,
    /// Reads the store and leaves its format. The process must not store data.
    Keep,
    /// Fails before the first write.
    Reject { remedy: &'static str },
}

/// The process must not use the store.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnusableFormat {
    #[error(
        "the store has storage format {stored}, and this release writes format {STORAGE_FORMAT}; {remedy}"
    )]
    Older { stored: u16, remedy: &'static str },
    #[error(
        "the store has storage format {stored}, and this release supports up to {STORAGE_FORMAT}: run a newer release"
    )]
    Newer { stored: u16 },
}

impl OlderFormat {
    /// Whether a store of the format `stored` must be marked with [`STORAGE_FORMAT`].
    ///
    /// # Errors
    ///
    /// [`UnusableFormat`]: the process must exit without a write.
    pub fn must_migrate(self, stored: u16) -> Result<bool, UnusableFormat> {
        match self {
            _ if stored > STORAGE_FORMAT => Err(UnusableFormat::Newer { stored }),
            _ if stored == STORAGE_FORMAT => Ok(false),
            Self::Migrate => Ok(true),
            Self::Keep => Ok(false),
            Self::Reject { remedy } => Err(UnusableFormat::Older { stored, remedy }),
        }
    }
}
