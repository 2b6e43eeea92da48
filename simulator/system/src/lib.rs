//! A simulated operating system for unmodified code.
//!
//! This crate defines the C library's functions for threads, locks, clocks, random numbers and sockets, so the linker
//! prefers them. Within [`run`], one thread runs at a time, in an order that the seed selects, and time passes only
//! when threads wait. Other threads get the real functions. Files are real.

#![cfg(target_os = "linux")]

#[allow(unsafe_code, reason = "the interface of the C library")]
mod c_library;
mod descriptors;
mod kernel;
mod network;
mod scheduler;

pub use c_library::threads::{disable_address_randomization, pin_to_cpu};

use kernel::{ProcessState, kernel, nanos};
use scheduler::SWITCHES;
use std::net::Ipv4Addr;
use std::sync::atomic::Ordering;
use std::sync::mpsc;
use std::time::Duration;

/// The longest real time for which one thread may run.
const TURN_MAX: Duration = Duration::from_secs(30);

/// The properties of the simulated machines and their network.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    pub seed: u64,
    /// The address of the first process.
    pub address: Ipv4Addr,
    /// The longest usual delay of a TCP segment.
    pub latency: Duration,
    /// The longest delay of a thread on a busy machine. One of a thousand wake-ups has such a delay.
    pub scheduling_delay: Duration,
    /// The unread bytes that one direction of a connection holds.
    pub socket_bytes: usize,
    /// Replaces the static variables that each process needs for itself, and returns the previous values. A new process
    /// has `None`.
    pub swap_statics: fn(Option<[i64; 3]>) -> [i64; 3],
}

/// Runs `main` as the first process. Call it once, because static variables of the program keep their values.
///
/// # Panics
///
/// If `main` panics, if all threads wait forever, or if a thread loops without a system call.
pub fn run<T: Send>(settings: Settings, main: impl FnOnce() -> T + Send) -> T {
    pin_to_cpu(0);
    // The current thread may already have random hash keys.
    std::thread::scope(|scope| {
        let (sender, output) = mpsc::sync_channel(1);
        scope.spawn(move || {
            kernel::start(settings);
            let output = main();
            scheduler::leave();
            drop(sender.send(output));
        });
        loop {
            let switches = SWITCHES.load(Ordering::Relaxed);
            match output.recv_timeout(TURN_MAX) {
                Ok(output) => return output,
                Err(_) => assert!(
                    SWITCHES.load(Ordering::Relaxed) > switches,
                    "a thread loops without a system call"
                ),
            }
        }
    })
}

/// The time since the start of the simulation.
#[must_use]
pub fn now() -> Duration {
    Duration::from_nanos(kernel().now)
}

/// A hash of all thread switches and all sent bytes so far.
#[must_use]
pub fn trace_hash() -> u64 {
    kernel().trace.digest()
}

/// Delays all segments from one address to another until `duration` has passed.
pub fn cut(from: Ipv4Addr, to: Ipv4Addr, duration: Duration) {
    let mut kernel = kernel();
    let until = kernel.now + nanos(duration);
    let link = kernel.links.entry((from, to)).or_default();
    link.cut_until = link.cut_until.max(until);
}

/// Adds `delay` to the segments that one address sends to another within `duration`.
pub fn slow_down(from: Ipv4Addr, to: Ipv4Addr, delay: Duration, duration: Duration) {
    let mut kernel = kernel();
    let until = kernel.now + nanos(duration);
    let link = kernel.links.entry((from, to)).or_default();
    (link.delay, link.slow_until) = (nanos(delay), until);
}

/// Resets all connections between two addresses. Segments in flight are lost.
pub fn reset(one: Ipv4Addr, other: Ipv4Addr) {
    kernel().reset_between(one, other);
}

/// Threads that share an address, a system clock and their sockets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Process(usize);

impl Process {
    /// Starts a process that exits when `main` returns. Its system clock is `clock_offset_ms` ahead.
    pub fn spawn(address: Ipv4Addr, clock_offset_ms: i64, main: impl FnOnce() + Send + 'static) -> Self {
        let process = {
            let mut kernel = kernel();
            kernel.processes.push(ProcessState::new(address, clock_offset_ms));
            Self(kernel.processes.len() - 1)
        };
        std::thread::spawn(move || {
            main();
            process.kill();
        });
        kernel().threads.last_mut().expect("a thread was just created").process = process.0;
        process
    }

    /// The address of the calling process, or `None` outside the simulation.
    #[must_use]
    pub fn current_address() -> Option<Ipv4Addr> {
        scheduler::is_simulated().then(|| kernel().process().address)
    }

    /// Like SIGKILL: its threads never run again, no destructor runs, and its sockets close.
    pub fn kill(self) {
        let mut kernel = kernel();
        kernel.processes[self.0].has_exited = true;
        kernel.close_sockets_of(self.0);
    }

    #[must_use]
    pub fn has_exited(self) -> bool {
        kernel().processes[self.0].has_exited
    }

    /// Like SIGSTOP, with a SIGCONT after `duration`.
    pub fn freeze(self, duration: Duration) {
        kernel().stall(self.0, duration, false);
    }

    /// Stops one of its threads for `duration`. A thread that runs often is selected more often.
    pub fn stall_thread(self, duration: Duration) {
        kernel().stall(self.0, duration, true);
    }
}
