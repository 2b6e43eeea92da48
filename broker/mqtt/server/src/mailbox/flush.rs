//! Writes the buffer of a mailbox to its socket.

use super::buffer::{Chunk, OutBuffer};
use super::{CloseReason, Inner, Mailbox, wake};
use crate::transport::Layered;
use parking_lot::MutexGuard;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::net::tcp::OwnedWriteHalf;
use tokio::sync::Notify;

/// The most chunks that one flush writes while other threads add more. After that the connection's task continues.
const CHUNKS_PER_FLUSH: usize = 8;

/// Where a mailbox writes to.
#[derive(Debug, Clone)]
pub enum Flush {
    /// A TCP socket. The thread that delivers a message writes to it.
    PlainTcp(Arc<OwnedWriteHalf>),
    /// The same through TLS or WebSocket.
    Layered(Arc<Layered>),
    /// No socket: only counts the chunks. Used by the health check.
    Probe(Arc<Probe>),
}

/// Counts the chunks that reached a mailbox without a socket.
#[derive(Debug, Default)]
pub struct Probe {
    arrived: AtomicU64,
    notify: Notify,
}

impl Probe {
    /// Number of chunks that have arrived.
    #[must_use]
    pub fn arrived(&self) -> u64 {
        self.arrived.load(Ordering::Acquire)
    }

    /// Completes when more than `count` chunks have arrived. Cancel-safe.
    pub async fn beyond(&self, count: u64) {
        loop {
            let notified = self.notify.notified();
            if self.arrived() > count {
                return;
            }
            notified.await;
        }
    }
}

enum Written {
    All,
    /// The socket is full.
    Blocked,
    Failed,
}

impl Mailbox {
    /// Writes the buffer to the socket, unless another thread is doing that or the socket is full. The lock is not held during the
    /// system call.
    pub fn flush(&self) {
        let mut inner = self.inner.lock();
        inner.is_dirty = false;
        if inner.is_blocked {
            // The task is waiting for the socket. Wake it if the connection must be closed.
            if inner.closing.is_some() {
                wake(inner);
            }
            return;
        }
        self.write(inner);
    }

    /// Treats the socket as full until [`Self::handle_writable`]. The limits of the mailbox apply in the meantime.
    pub(crate) fn block(&self) {
        self.inner.lock().is_blocked = true;
    }

    /// Writes again after the socket has become writable.
    pub fn handle_writable(&self) {
        let mut inner = self.inner.lock();
        inner.is_blocked = false;
        self.write(inner);
    }

    /// Writes until the buffer is empty or the socket has failed.
    pub(crate) async fn write_rest(&self, socket: &OwnedWriteHalf) {
        while !self.is_drained() && socket.writable().await.is_ok() {
            self.handle_writable();
            // While another thread writes, the socket stays writable, and nothing else in this loop would yield.
            tokio::task::yield_now().await;
        }
    }

    pub(super) fn write(&self, mut inner: MutexGuard<'_, Inner>) {
        // The thread that is writing checks for new packets before it stops.
        if inner.is_writing {
            return;
        }
        let Some(flush) = inner.flush.clone() else { return };
        for _ in 0..CHUNKS_PER_FLUSH {
            let Some(mut chunk) = inner.buffer.take() else {
                if std::mem::take(&mut inner.is_room_awaited) || !inner.takes_deliveries() {
                    wake(inner);
                }
                return;
            };
            inner.is_writing = true;
            let before = chunk.len();
            let written = MutexGuard::unlocked(&mut inner, || {
                let written = flush.write(&mut chunk);
                // Packets are counted when their whole chunk is written.
                let packets = if chunk.is_empty() { chunk.packets() } else { 0 };
                self.context.metrics.add_written(packets, before - chunk.len());
                written
            });
            inner.is_writing = false;
            inner.buffer.give_back(chunk);
            match written {
                Written::All => {}
                Written::Blocked => {
                    inner.is_blocked = true;
                    return wake(inner);
                }
                Written::Failed => {
                    inner.flush = None;
                    inner.buffer = OutBuffer::default();
                    inner.closing.get_or_insert(CloseReason::ConnectionLost);
                    return wake(inner);
                }
            }
        }
        // There may be more to write: the connection's task continues.
        inner.is_left_to_task = true;
        wake(inner);
    }
}

impl Flush {
    fn write(&self, chunk: &mut Chunk) -> Written {
        match self {
            Self::PlainTcp(socket) => write_all(chunk, |chunk| match chunk.contiguous() {
                Some(bytes) => socket.try_write(bytes),
                None => socket.try_write_vectored(&chunk.slices()),
            }),
            Self::Layered(socket) => write_all(chunk, |chunk| match chunk.contiguous() {
                Some(bytes) => socket.try_write(&[IoSlice::new(bytes)]),
                None => socket.try_write(&chunk.slices()),
            }),
            Self::Probe(probe) => {
                chunk.advance(chunk.len());
                probe.arrived.fetch_add(1, Ordering::AcqRel);
                probe.notify.notify_waiters();
                Written::All
            }
        }
    }
}

fn write_all(chunk: &mut Chunk, write: impl Fn(&Chunk) -> io::Result<usize>) -> Written {
    while !chunk.is_empty() {
        match write(chunk) {
            Ok(0) => return Written::Failed,
            Ok(count) => chunk.advance(count),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Written::Blocked,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(_) => return Written::Failed,
        }
    }
    Written::All
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mailbox::{Kept, LiveDelivery, MailboxContext, MailboxLimits, OpenedClient, WriteBatch};
    use std::num::NonZeroU16;
    use tidemill_codec::Encoder;
    use tidemill_core::message::Message;
    use tidemill_core::packet::{QoS, Version};
    use tidemill_core::session::timers::KeepAlive;
    use tidemill_core::topic::TopicName;
    use tidemill_metrics::Metrics;
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpStream};

    const THREADS: u8 = 4;
    const MESSAGES: u32 = 5_000;

    async fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (client, server) =
            tokio::join!(TcpStream::connect(listener.local_addr().unwrap()), listener.accept());
        (client.unwrap(), server.unwrap().0)
    }

    fn message(thread: u8, number: u32) -> Arc<Message> {
        // Some are large enough to stay shared.
        let mut payload = vec![thread; if number.is_multiple_of(97) { 6_000 } else { 20 }];
        payload[1..5].copy_from_slice(&number.to_be_bytes());
        Arc::new(Message::new(TopicName::parse("t").unwrap(), payload.into(), QoS::AtMostOnce, "p".into(), 0))
    }

    fn context(metrics: &Metrics, messages: usize) -> Arc<MailboxContext> {
        Arc::new(MailboxContext {
            limits: MailboxLimits { messages, bytes: usize::MAX }.into(),
            metrics: metrics.clone(),
            control: None,
            may_acknowledge: Box::new(|| true),
        })
    }

    fn deliver_all(mailbox: &Arc<Mailbox>, metrics: &Metrics, thread: u8) {
        for first in (0..MESSAGES).step_by(10) {
            let mut batch = WriteBatch::begin(metrics);
            for number in first..first + 10 {
                let message = message(thread, number);
                let (qos, retain) = (QoS::AtMostOnce, false);
                mailbox
                    .deliver(LiveDelivery { message: &message, qos, retain, identifiers: None }, &mut batch);
            }
            batch.finish();
        }
    }

    /// What is about to be written by another thread does not wait for the client.
    #[test]
    fn threads_that_deliver_at_once_never_take_each_others_batches_for_a_full_mailbox() {
        let metrics = Metrics::new().unwrap();
        let mailbox = Mailbox::new(context(&metrics, 20), Flush::Probe(Arc::default()));

        std::thread::scope(|scope| {
            for thread in 0..THREADS {
                let (mailbox, metrics) = (&mailbox, &metrics);
                scope.spawn(move || deliver_all(mailbox, metrics, thread));
            }
        });

        let dropped = metrics.drops(tidemill_metrics::DropReason::MailboxFull);
        assert_eq!((dropped, mailbox.is_drained()), (0, true));
    }

    #[tokio::test]
    async fn the_end_of_a_connection_yields_while_another_thread_writes() {
        let (_client, server) = pair().await;
        let writer = Arc::new(server.into_split().1);
        let metrics = Metrics::new().unwrap();
        let mailbox = Mailbox::new(context(&metrics, usize::MAX), Flush::PlainTcp(Arc::clone(&writer)));
        mailbox.inner.lock().is_writing = true;
        let mut batch = WriteBatch::begin(&metrics);
        mailbox.send(&tidemill_core::packet::Packet::PingResp, &mut batch);
        batch.finish();
        writer.writable().await.unwrap();

        let mut rest = std::pin::pin!(mailbox.write_rest(&writer));
        assert!(futures::poll!(&mut rest).is_pending());
        mailbox.inner.lock().is_writing = false;
        rest.await;

        assert!(mailbox.is_drained());
    }

    /// The end of a connection waits for what is not written: what comes after the socket failed never will be, and the
    /// wait would keep its thread for ever.
    #[tokio::test]
    async fn nothing_waits_for_a_socket_that_has_failed_whatever_is_queued_after_it() {
        let (client, server) = pair().await;
        let (_reader, writer) = server.into_split();
        let metrics = Metrics::new().unwrap();
        let mailbox = Mailbox::new(context(&metrics, usize::MAX), Flush::PlainTcp(Arc::new(writer)));
        drop(client);
        let queue = || {
            let mut batch = WriteBatch::begin(&metrics);
            mailbox.send(&tidemill_core::packet::Packet::PingResp, &mut batch);
            batch.finish();
        };
        while mailbox.closing().is_none() {
            queue();
            tokio::task::yield_now().await;
        }

        queue();

        assert!(mailbox.is_drained());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn many_threads_deliver_at_once_and_every_packet_arrives_whole_and_in_its_threads_order() {
        let (mut client, server) = pair().await;
        let (_reader, writer) = server.into_split();
        let writer = Arc::new(writer);
        let metrics = Metrics::new().unwrap();
        let mailbox = Mailbox::new(context(&metrics, usize::MAX), Flush::PlainTcp(Arc::clone(&writer)));
        mailbox.open(OpenedClient {
            client_id: "c".into(),
            encoder: Encoder::new(Version::V3_1_1, None),
            window: NonZeroU16::MIN,
            receive_maximum: 1,
            keep_alive: KeepAlive::of_connect(0, 0),
            kept: Kept::Nothing,
            topic_alias_maximum: 0,
        });
        let owner = tokio::spawn({
            let (mailbox, writer) = (Arc::clone(&mailbox), Arc::clone(&writer));
            std::future::poll_fn(move |context| -> std::task::Poll<()> {
                while mailbox.poll_state(context).is_blocked {
                    let socket: &TcpStream = (*writer).as_ref();
                    match socket.poll_write_ready(context) {
                        std::task::Poll::Ready(_) => mailbox.handle_writable(),
                        std::task::Poll::Pending => break,
                    }
                }
                std::task::Poll::Pending
            })
        });

        let deliverers: Vec<_> = (0..THREADS)
            .map(|thread| {
                let (mailbox, metrics) = (Arc::clone(&mailbox), metrics.clone());
                tokio::task::spawn_blocking(move || deliver_all(&mailbox, &metrics, thread))
            })
            .collect();

        let mut next = [0_u32; THREADS as usize];
        for _ in 0..u32::from(THREADS) * MESSAGES {
            assert_eq!(client.read_u8().await.unwrap(), 0x30);
            let (mut len, mut shift) = (0_usize, 0);
            loop {
                let byte = client.read_u8().await.unwrap();
                len |= usize::from(byte & 0x7F) << shift;
                shift += 7;
                if byte & 0x80 == 0 {
                    break;
                }
            }
            let mut body = vec![0; len];
            client.read_exact(&mut body).await.unwrap();
            let (thread, number) = (body[3], u32::from_be_bytes(body[4..8].try_into().unwrap()));
            assert_eq!(number, next[usize::from(thread)], "thread {thread}");
            assert_eq!(body[3..], message(thread, number).payload[..]);
            next[usize::from(thread)] += 1;
        }
        for deliverer in deliverers {
            deliverer.await.unwrap();
        }
        assert!(mailbox.is_drained());
        owner.abort();
    }
}
