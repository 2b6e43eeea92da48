//! Exports a store to files, and imports them into any store. See decision 0055.
#![expect(clippy::missing_errors_doc, reason = "each error is a message for the administrator")]

mod chunks;
mod export;
mod import;
mod manifest;
pub mod online;
mod progress;
mod repository;
mod store;
mod stream_state;

pub use export::export_final;
pub use import::{Checked, Import, is_imported};
pub use progress::Progress;
pub use repository::{Repository, StoredBackup};
pub use store::Store;
