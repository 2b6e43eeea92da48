//! A connection that is opened again when it fails.

use crate::client::{Client, Connection, TIMEOUT};
use crate::wire::PINGREQ;
use anyhow::{Error, Result, anyhow};
use bytes::Buf;
use futures::future::BoxFuture;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::io::AsyncWrite;

/// From this size of the output on, no message is added to it.
pub(crate) const OUTPUT_BYTES_MAX: usize = 64 << 10;
const RECONNECT_DELAY: Duration = Duration::from_millis(250);
const PING_AFTER: Duration = Duration::from_secs(5);

pub(crate) enum Event {
    /// Input has arrived, or a full output has been written.
    Progress,
    Disconnected(Error),
    Reconnected {
        session_present: bool,
    },
}

pub(crate) struct Link {
    client: Client,
    subscription: Option<(String, u8)>,
    state: State,
    last_read: Instant,
    was_full: bool,
    has_timed_out: bool,
}

enum State {
    Up(Connection),
    Down(BoxFuture<'static, Connection>),
}

impl Link {
    pub(crate) async fn open(client: Client, subscription: Option<(String, u8)>) -> Result<Self> {
        let state = State::Up(client.connect(subscription.as_slice()).await?);
        Ok(Self {
            client,
            subscription,
            state,
            last_read: Instant::now(),
            was_full: false,
            has_timed_out: false,
        })
    }

    /// `None` while the client reconnects.
    pub(crate) fn connection(&mut self) -> Option<&mut Connection> {
        match &mut self.state {
            State::Up(connection) => Some(connection),
            State::Down(_) => None,
        }
    }

    /// Pings a silent broker. `started` is the start of the run, before which nothing was read.
    pub(crate) fn check_silence(&mut self, started: Instant) {
        let silence = self.last_read.max(started).elapsed();
        if let Some(connection) = self.connection().filter(|_| silence > PING_AFTER) {
            connection.output.extend_from_slice(&PINGREQ);
            self.has_timed_out = silence > TIMEOUT;
        }
    }

    /// Writes the output and reads the input.
    pub(crate) fn poll(&mut self, context: &mut Context<'_>) -> Poll<Event> {
        self.try_poll(context).map(|result| {
            result.unwrap_or_else(|error| {
                self.state = State::Down(Box::pin(reconnect(self.client.clone(), self.subscription.clone())));
                Event::Disconnected(error)
            })
        })
    }

    fn try_poll(&mut self, context: &mut Context<'_>) -> Poll<Result<Event>> {
        if std::mem::take(&mut self.has_timed_out) {
            return Poll::Ready(Err(anyhow!("no response within 20 s")));
        }
        let Connection { socket, input, output, .. } = match &mut self.state {
            State::Up(connection) => connection,
            State::Down(connecting) => {
                let connection = ready!(connecting.as_mut().poll(context));
                let event = Event::Reconnected { session_present: connection.session_present };
                (self.state, self.last_read) = (State::Up(connection), Instant::now());
                return Poll::Ready(Ok(event));
            }
        };
        self.was_full |= output.len() >= OUTPUT_BYTES_MAX;
        while !output.is_empty()
            && let Poll::Ready(written @ 1..) = Pin::new(&mut *socket).poll_write(context, output)?
        {
            output.advance(written);
        }
        let _ = Pin::new(&mut *socket).poll_flush(context)?;
        if pin!(input.read_some(socket)).poll(context)?.is_ready() {
            self.last_read = Instant::now();
        } else if !(output.is_empty() && std::mem::take(&mut self.was_full)) {
            return Poll::Pending;
        }
        Poll::Ready(Ok(Event::Progress))
    }

    pub(crate) async fn close(self) {
        if let State::Up(mut connection) = self.state {
            connection.disconnect().await;
        }
    }
}

/// The end of the run limits the attempts.
async fn reconnect(client: Client, subscription: Option<(String, u8)>) -> Connection {
    loop {
        tokio::time::sleep(RECONNECT_DELAY).await;
        if let Ok(connection) = client.connect(subscription.as_slice()).await {
            return connection;
        }
    }
}
