//! Reads and writes the checksummed files of a backup. A chunk is a sequence of keys and values.

use crate::Progress;
use crate::manifest::{File, Name, checksum};
use anyhow::{Result, ensure};
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;
use tidemill_archive::{Files, Listing};
use tidemill_contract::streams::StreamArchive;
use tidemill_core::binary::{Reader, Writer};
use tidemill_runtime::random::random_u64;
use tokio_util::task::AbortOnDropHandle;

const CHUNK_BYTES_MIN: u64 = 1 << 20;
const CHUNK_BYTES_MAX: u64 = 4 << 20;
/// An online backup has smaller chunks, because their allocation and their checksum delay clients.
const CHUNKS_PER_SECOND: u64 = 16;
const UPLOADS_MAX: usize = 3;

pub(crate) type Item = (Bytes, Bytes);

#[derive(Debug, Clone)]
pub(crate) struct Directory {
    pub(crate) files: Arc<Files>,
    /// Empty, or ends with a slash.
    pub(crate) prefix: String,
    chunk_bytes: usize,
}

impl Directory {
    pub(crate) fn root(location: &StreamArchive, bytes_per_second: Option<u64>) -> Self {
        let chunk_bytes = (bytes_per_second.unwrap_or(u64::MAX) / CHUNKS_PER_SECOND)
            .clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX);
        let files = Arc::new(Files::new(location, bytes_per_second));
        Self { files, prefix: String::new(), chunk_bytes: chunk_bytes as usize }
    }

    pub(crate) fn child(&self, name: &str) -> Self {
        Self { files: Arc::clone(&self.files), prefix: format!("{}/", self.path(name)), ..*self }
    }

    pub(crate) fn path(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    pub(crate) fn url(&self, name: &str) -> String {
        self.files.url(&self.path(name))
    }

    pub(crate) async fn list(&self) -> Result<Listing> {
        Ok(self.files.list(&self.prefix).await?)
    }

    /// Writes a file with a random name, so a late write of a previous owner replaces nothing.
    pub(crate) async fn add(self, extension: &'static str, bytes: Bytes) -> Result<File> {
        self.write(format!("{:016x}.{extension}", random_u64()), bytes).await
    }

    pub(crate) async fn write(&self, name: String, bytes: Bytes) -> Result<File> {
        let file = File { name: Name(name), bytes: bytes.len() as u64, checksum: checksum(&bytes) };
        file.check_size()?;
        self.files.put(&self.path(&file.name.0), bytes).await?;
        Ok(file)
    }

    pub(crate) async fn read(&self, file: &File) -> Result<Bytes> {
        file.check_size()?;
        let bytes = self.files.get(&self.path(&file.name.0), file.bytes).await?;
        ensure!(
            checksum(&bytes) == file.checksum,
            "{} is corrupt: its checksum is wrong",
            self.url(&file.name.0)
        );
        Ok(bytes)
    }
}

/// Uploads chunks while it fills the next one.
pub(crate) struct ChunkWriter {
    directory: Directory,
    buffer: Writer,
    uploads: VecDeque<AbortOnDropHandle<Result<File>>>,
    files: Vec<File>,
}

impl ChunkWriter {
    pub(crate) fn new(directory: &Directory) -> Self {
        Self {
            directory: directory.clone(),
            buffer: Writer::default(),
            uploads: VecDeque::new(),
            files: Vec::new(),
        }
    }

    pub(crate) async fn write_all(mut self, items: &[Item]) -> Result<Vec<File>> {
        for (key, value) in items {
            self.add(key, value).await?;
        }
        self.finish().await
    }

    pub(crate) async fn add(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        // The two lengths take less than 16 bytes.
        if self.buffer.len() + key.len() + value.len() + 16 > self.directory.chunk_bytes {
            self.start_upload().await?;
            self.buffer = Writer::with_capacity(self.directory.chunk_bytes);
        }
        self.buffer.bytes(key);
        self.buffer.bytes(value);
        Ok(())
    }

    pub(crate) async fn finish(mut self) -> Result<Vec<File>> {
        self.start_upload().await?;
        for upload in self.uploads {
            self.files.push(upload.await??);
        }
        Ok(self.files)
    }

    async fn start_upload(&mut self) -> Result<()> {
        if self.uploads.len() >= UPLOADS_MAX
            && let Some(previous) = self.uploads.pop_front()
        {
            self.files.push(previous.await??);
        }
        if !self.buffer.is_empty() {
            let upload = self.directory.clone().add("chunk", std::mem::take(&mut self.buffer).finish());
            self.uploads.push_back(AbortOnDropHandle::new(tokio::spawn(upload)));
        }
        Ok(())
    }
}

/// Downloads the next chunk while its caller handles one.
pub(crate) struct ChunkReader<'a> {
    directory: &'a Directory,
    files: std::slice::Iter<'a, File>,
    download: Option<AbortOnDropHandle<Result<Bytes>>>,
    progress: &'a Progress,
}

impl<'a> ChunkReader<'a> {
    pub(crate) fn new(directory: &'a Directory, files: &'a [File], progress: &'a Progress) -> Self {
        let mut reader = Self { directory, files: files.iter(), download: None, progress };
        reader.start_download();
        reader
    }

    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Item>>> {
        let Some(download) = self.download.take() else { return Ok(None) };
        let bytes = download.await??;
        self.start_download();
        self.progress.add(bytes.len()).await;
        let (mut reader, mut items) = (Reader::new(bytes), Vec::new());
        while !reader.is_empty() {
            items.push((reader.bytes("chunk key")?, reader.bytes("chunk value")?));
        }
        Ok(Some(items))
    }

    pub(crate) async fn read_all(mut self) -> Result<Vec<Item>> {
        let mut all = Vec::new();
        while let Some(items) = self.next().await? {
            all.extend(items);
        }
        Ok(all)
    }

    fn start_download(&mut self) {
        let directory = self.directory.clone();
        let start = |file| tokio::spawn(async move { directory.read(&file).await });
        self.download = self.files.next().cloned().map(start).map(AbortOnDropHandle::new);
    }
}
