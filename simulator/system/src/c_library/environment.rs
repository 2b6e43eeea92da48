//! Clocks, random numbers, and the calls whose results depend on the real machine.

use super::{duration_of, status};
use crate::kernel::{Clock, kernel};
use crate::scheduler::sleep;
use libc::{addrinfo, c_char, c_int, c_uint, c_void, clockid_t, time_t, timespec, timeval};
use std::ffi::CStr;
use std::time::Duration;

/// The real memory use, start time and limits of the program must not affect the simulation.
const HIDDEN_FILES: [&CStr; 3] = [c"/proc/self/stat", c"/proc/self/statm", c"/proc/self/cgroup"];
const SYNC_TIME: Duration = Duration::from_millis(1);

fn clock_of(id: clockid_t) -> Clock {
    if [libc::CLOCK_REALTIME, libc::CLOCK_REALTIME_COARSE].contains(&id) {
        Clock::System
    } else {
        Clock::Monotonic
    }
}

fn sleep_for(duration: Duration) -> c_int {
    sleep(duration);
    0
}

/// # Safety
///
/// `buffer` must have room for `length` bytes.
pub(super) unsafe fn fill_randomly(buffer: *mut c_void, length: usize) -> isize {
    if length > 0 {
        // SAFETY: See above.
        kernel().random.fill(unsafe { std::slice::from_raw_parts_mut(buffer.cast(), length) });
    }
    length as isize
}

replace! {
    fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int => {
        let now = kernel().read_clock(clock_of(clock));
        ((*time).tv_sec, (*time).tv_nsec) = (now.as_secs() as time_t, now.subsec_nanos().into());
        0
    };
    fn gettimeofday(time: *mut timeval, zone: *mut c_void) -> c_int => {
        let now = kernel().read_clock(Clock::System);
        ((*time).tv_sec, (*time).tv_usec) = (now.as_secs() as time_t, now.subsec_micros().into());
        0
    };
    fn time(copy: *mut time_t) -> time_t => {
        let now = kernel().read_clock(Clock::System).as_secs() as time_t;
        if let Some(copy) = copy.as_mut() {
            *copy = now;
        }
        now
    };
    fn nanosleep(time: *const timespec, rest: *mut timespec) -> c_int => sleep_for(duration_of(&*time));
    fn clock_nanosleep(clock: clockid_t, flags: c_int, time: *const timespec, rest: *mut timespec) -> c_int => {
        let start = if flags == libc::TIMER_ABSTIME { kernel().read_clock(clock_of(clock)) } else { Duration::ZERO };
        sleep_for(duration_of(&*time).saturating_sub(start))
    };
    fn sched_yield() -> c_int => sleep_for(Duration::ZERO);

    fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize => fill_randomly(buffer, length);
    // librdkafka derives its seed from the address of a thread.
    fn rand_r(seed: *mut c_uint) -> c_int => kernel().random.i32(0..=libc::RAND_MAX);

    // A killed process loses no written data, so a sync only takes time.
    fn fsync(file: c_int) -> c_int => sleep_for(SYNC_TIME);
    fn fdatasync(file: c_int) -> c_int => sleep_for(SYNC_TIME);
    // The files of a killed process stay open, and would keep their locks.
    fn flock(file: c_int, operation: c_int) -> c_int => 0;
    fn open64(path: *const c_char, flags: c_int, mode: c_uint) -> c_int,
        if HIDDEN_FILES.contains(&CStr::from_ptr(path)) => status(Err(libc::ENOENT));

    // No name is looked up.
    fn getaddrinfo(host: *const c_char, port: *const c_char, hints: *const addrinfo, list: *mut *mut addrinfo) -> c_int => {
        let hints = addrinfo { ai_flags: libc::AI_NUMERICHOST, ..hints.as_ref().copied().unwrap_or(std::mem::zeroed()) };
        let look_up = real!(getaddrinfo: fn(*const c_char, *const c_char, *const addrinfo, *mut *mut addrinfo) -> c_int);
        look_up(host, port, &hints, list)
    };
}
