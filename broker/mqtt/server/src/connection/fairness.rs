//! Keeps a busy connection from delaying the other connections of its thread.

use std::pin::pin;
use std::task::Context;

/// Wakes the task after the runtime has polled its sockets and timers. A task that wakes itself directly runs 61 more
/// times before that.
pub(super) fn wake_after_io(context: &mut Context<'_>) {
    if pin!(tokio::task::yield_now()).poll(context).is_ready() {
        context.waker().wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::task::Poll;

    #[tokio::test]
    async fn a_busy_task_lets_the_runtime_poll_other_sockets() {
        let (mut writer, reader) = std::os::unix::net::UnixStream::pair().unwrap();
        reader.set_nonblocking(true).unwrap();
        let reader = tokio::net::UnixStream::from_std(reader).unwrap();
        writer.write_all(b"x").unwrap();

        let mut polls = 0;
        let busy = std::future::poll_fn(move |context| {
            polls += 1;
            wake_after_io(context);
            if reader.try_read(&mut [0]).is_ok() { Poll::Ready(polls) } else { Poll::Pending }
        });

        let polls = tokio::spawn(busy).await.unwrap();
        assert!(polls <= 2, "the socket was readable after {polls} polls");
    }
}
