//! The generations of stored formats. A cluster writes one generation at a time, so that an upgrade can be rolled back.

use std::fmt;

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
