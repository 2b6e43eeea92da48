//! Writes a lane to its connection. A task does it, and so does any thread that has queued forwards: that saves waking the task.

use super::lane::SendLane;
use parking_lot::Mutex;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};
use tokio::io::{AsyncWrite, AsyncWriteExt};

pub(super) struct Writer(Mutex<Option<Open>>);

struct Open {
    stream: Pin<Box<dyn AsyncWrite + Send>>,
    batch: Vec<u8>,
    written_bytes: usize,
}

impl Open {
    /// Ready when the lane has nothing more that may be sent.
    fn poll_write(&mut self, lane: &SendLane, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            while self.written_bytes < self.batch.len() {
                match ready!(self.stream.as_mut().poll_write(context, &self.batch[self.written_bytes..]))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    bytes => self.written_bytes += bytes,
                }
            }
            self.written_bytes = 0;
            match lane.take_batch(std::mem::take(&mut self.batch)) {
                Some(batch) => self.batch = batch,
                None => return self.stream.as_mut().poll_flush(context),
            }
        }
    }
}

impl Writer {
    pub(super) fn new(stream: impl AsyncWrite + Send + 'static) -> Self {
        Self(Mutex::new(Some(Open { stream: Box::pin(stream), batch: Vec::new(), written_bytes: 0 })))
    }

    /// The work of the task: writes until the connection fails. Cancel-safe.
    pub(super) async fn run(&self, lane: &SendLane) -> io::Error {
        poll_fn(|context| {
            lane.task.register(context.waker());
            match self.0.lock().as_mut().map(|open| open.poll_write(lane, context)) {
                Some(Poll::Ready(Err(error))) => Poll::Ready(error),
                Some(Poll::Ready(Ok(())) | Poll::Pending) | None => Poll::Pending,
            }
        })
        .await
    }

    /// Writes what the connection takes without waiting. The rest, and a failure, are left to the task.
    pub(super) fn write_now(&self, lane: &SendLane) {
        let context = &mut Context::from_waker(Waker::noop());
        let written = self.0.try_lock().and_then(|mut open| Some(open.as_mut()?.poll_write(lane, context)));
        if !matches!(written, Some(Poll::Ready(Ok(())))) {
            lane.task.wake();
        }
    }

    /// Ends the connection. The last frame follows the rest of the batch that was begun.
    pub(super) async fn close(&self, last_frame: Option<&[u8]>) -> io::Result<()> {
        let Some(mut open) = self.0.lock().take() else { return Ok(()) };
        if let Some(last_frame) = last_frame {
            open.stream.write_all(&open.batch[open.written_bytes..]).await?;
            open.stream.write_all(last_frame).await?;
        }
        open.stream.shutdown().await
    }
}
