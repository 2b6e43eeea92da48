//! The TLS identity of a test node.

use std::sync::Arc;
use tempfile::TempDir;
use tidemill_cluster::peer::tls::PeerTls;
use tidemill_testkit::network::Authority;

/// The identity of a member. Its files live as long as this value.
pub(crate) struct Identity {
    pub(crate) tls: Arc<PeerTls>,
    directory: TempDir,
}

impl Identity {
    pub(crate) fn new(authority: &Authority, name: &str) -> Self {
        let directory = TempDir::new().unwrap();
        let files = authority.issue(directory.path(), name);
        Self { tls: Arc::new(PeerTls::new(files)), directory }
    }

    /// Replaces the files.
    pub(crate) fn replace(&self, authority: &Authority, name: &str) {
        authority.issue(self.directory.path(), name);
    }
}
