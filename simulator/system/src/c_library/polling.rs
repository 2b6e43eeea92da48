//! `epoll`, `poll`, and the objects that wake their callers. A real file descriptor is never ready.

use super::status;
use crate::descriptors::{Epoll, Interest, Kind, Result, is_simulated};
use crate::kernel::{Kernel, kernel};
use crate::scheduler::{WaitKey, wait};
use libc::{c_int, c_short, c_uint, epoll_event, nfds_t, pollfd};
use std::slice::from_raw_parts_mut;
use std::time::Duration;

/// Waits until `count_ready` returns more than 0, or until the timeout. A negative timeout never ends.
fn wait_until_ready(
    keys: &[WaitKey],
    timeout_ms: c_int,
    mut count_ready: impl FnMut(&mut Kernel) -> usize,
) -> c_int {
    let deadline = u64::try_from(timeout_ms).ok().map(|ms| crate::now() + Duration::from_millis(ms));
    let mut has_timed_out = false;
    loop {
        let count = count_ready(&mut kernel());
        if count > 0 || has_timed_out {
            return count as c_int;
        }
        // A timeout of 0 also lets other threads run, because a busy thread may never wait otherwise.
        has_timed_out = !wait(keys, deadline.map(|deadline| deadline.saturating_sub(crate::now())));
    }
}

fn wait_for_events(epoll: c_int, events: &mut [epoll_event], timeout_ms: c_int) -> Result<c_int> {
    let epoll = kernel().object(epoll)?;
    Ok(wait_until_ready(&[WaitKey::Object(epoll)], timeout_ms, |kernel| {
        let ready = kernel.take_events(epoll, events.len());
        for (event, ready) in events.iter_mut().zip(&ready) {
            *event = epoll_event { events: ready.events as u32, u64: ready.token };
        }
        ready.len()
    }))
}

fn wait_for_entries(entries: &mut [pollfd], timeout_ms: c_int) -> c_int {
    let objects: Vec<_> = entries.iter().map(|entry| kernel().object(entry.fd).ok()).collect();
    let keys: Vec<_> = objects.iter().flatten().copied().map(WaitKey::Object).collect();
    wait_until_ready(&keys, timeout_ms, |kernel| {
        for (entry, object) in entries.iter_mut().zip(&objects) {
            entry.revents =
                object.map_or(0, |object| kernel.readiness(object, entry.events.into()) as c_short);
        }
        entries.iter().filter(|entry| entry.revents != 0).count()
    })
}

fn watch(epoll: c_int, descriptor: c_int, event: Option<epoll_event>) -> Result<c_int> {
    if is_simulated(descriptor) {
        let mut kernel = kernel();
        let (epoll, object) = (kernel.object(epoll)?, kernel.object(descriptor)?);
        kernel.watch(
            epoll,
            object,
            event.map(|event| Interest { events: event.events as c_int, token: event.u64 }),
        )?;
    }
    Ok(0)
}

replace! {
    fn epoll_create1(flags: c_int) -> c_int => kernel().create(Kind::Epoll(Epoll::default()));
    fn epoll_ctl(epoll: c_int, operation: c_int, descriptor: c_int, event: *mut epoll_event) -> c_int =>
        status(watch(epoll, descriptor, (operation != libc::EPOLL_CTL_DEL).then(|| *event)));
    fn epoll_wait(epoll: c_int, events: *mut epoll_event, count: c_int, timeout_ms: c_int) -> c_int =>
        status(wait_for_events(epoll, from_raw_parts_mut(events, count as usize), timeout_ms));
    fn poll(entries: *mut pollfd, count: nfds_t, timeout_ms: c_int) -> c_int =>
        wait_for_entries(from_raw_parts_mut(entries, count as usize), timeout_ms);
    fn eventfd(value: c_uint, flags: c_int) -> c_int => kernel().create(Kind::Event(false));
    fn pipe(ends: *mut [c_int; 2]) -> c_int => {
        *ends = kernel().pipe();
        0
    };
}
