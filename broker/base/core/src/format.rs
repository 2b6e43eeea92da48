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

/// What a member announces about storage formats. The default describes a broker that announces nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FormatStatus {
    /// The format that the member writes.
    pub active: StorageFormat,
    /// The newest format that the member agrees to switch to. `allowRollback` keeps it at `active`.
    pub accepted: StorageFormat,
    /// The newest format that the member reads.
    pub supported: StorageFormat,
}

impl FormatStatus {
    /// The status of this release before it has read a lease or a store.
    #[must_use]
    pub fn at_start(allow_rollback: bool) -> Self {
        let accepted = if allow_rollback { StorageFormat::V1 } else { StorageFormat::LATEST };
        Self { active: StorageFormat::V1, accepted, supported: StorageFormat::LATEST }
    }

    /// Limits the status to the newest format of the member's store.
    #[must_use]
    pub fn up_to(self, supported: StorageFormat) -> Self {
        Self { accepted: self.accepted.min(supported), supported, ..self }
    }
}
