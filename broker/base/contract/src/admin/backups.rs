//! The documents of `/v1/backups`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A backup, or an attempt to create one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// The ID, which is also the name of its directory.
    pub id: String,
    /// The URL for `backup import` and `spec.restore`.
    pub url: String,
    /// Whether the backup can be restored.
    pub state: BackupState,
    /// Whether all brokers were stopped during the export.
    pub is_final: bool,
    /// The name of the exported cluster.
    pub cluster: String,
    /// The start of the export, in RFC 3339 format.
    pub start_time: String,
    /// The contents. For a running backup, they include only the finished partition groups.
    pub counts: BackupCounts,
    /// The cause of a failure, or the data that a complete backup omits.
    pub problems: Vec<String>,
}

/// The state of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum BackupState {
    /// The export is in progress.
    #[default]
    Running,
    /// The backup can be restored.
    Complete,
    /// The export has failed, or its manifest is unreadable.
    Failed,
}

/// The contents of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupCounts {
    /// The persistent sessions.
    pub sessions: u64,
    /// The queues of shared subscriptions.
    pub shared_subscriptions: u64,
    /// The queued messages. A message counts once for each queue.
    pub queued_messages: u64,
    /// The retained messages.
    pub retained_messages: u64,
    /// The bans.
    pub bans: u64,
    /// The number of stored users.
    #[serde(default)]
    pub users: u64,
    /// The messages of streams and bridge buffers, including archived messages.
    pub stream_messages: u64,
    /// The size of the files in bytes.
    pub bytes: u64,
}

/// The backups in the configured location.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupList {
    /// The location. It is absent if backups are not configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// The newest backup is first. The list includes the last attempt if it is running or has failed.
    pub backups: Vec<Backup>,
}

impl BackupCounts {
    /// Adds the counts of another part.
    pub fn add(&mut self, other: Self) {
        self.sessions += other.sessions;
        self.shared_subscriptions += other.shared_subscriptions;
        self.queued_messages += other.queued_messages;
        self.retained_messages += other.retained_messages;
        self.bans += other.bans;
        self.users += other.users;
        self.stream_messages += other.stream_messages;
        self.bytes += other.bytes;
    }
}

impl fmt::Display for BackupCounts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            sessions,
            shared_subscriptions,
            queued_messages,
            retained_messages,
            bans,
            users,
            stream_messages,
            bytes,
        } = self;
        write!(
            formatter,
            "sessions: {sessions}, shared subscriptions: {shared_subscriptions}, queued messages: {queued_messages}, \
             retained messages: {retained_messages}, bans: {bans}, users: {users}, \
             stream messages: {stream_messages}, bytes: {bytes}"
        )
    }
}
