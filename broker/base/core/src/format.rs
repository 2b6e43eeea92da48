//! The storage format, and what a process does with a store of another format.

use std::fmt;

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

/// A set of stored formats. A broker reads every generation up to [`StorageFormat::LATEST`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum StorageFormat {
    /// The formats that commit `d4fde9e` reads.
    #[default]
    V1,
    /// The formats of release 0.2.0.
    V2,
    /// Adds the state journal and the identity of the last record in Kafka. The other stores stay at [`Self::V2`].
    V3,
}

impl StorageFormat {
    /// The newest generation that this release reads and writes.
    pub const LATEST: Self = Self::V3;

    /// The number in leases, in stores and in the status.
    #[must_use]
    pub fn number(self) -> u16 {
        match self {
            Self::V1 => 1,
            Self::V2 => 2,
            Self::V3 => 3,
        }
    }

    /// `None` for a generation that this release does not know.
    #[must_use]
    pub fn from_number(number: u16) -> Option<Self> {
        [Self::V1, Self::V2, Self::V3].into_iter().find(|format| format.number() == number)
    }
}

impl fmt::Display for StorageFormat {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.number().fmt(formatter)
    }
}
