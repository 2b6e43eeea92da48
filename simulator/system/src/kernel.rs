//! The state of the simulated system. Only the running thread uses it.

use crate::Settings;
use crate::descriptors::{Descriptor, Object, ObjectId};
use crate::network::Link;
use crate::scheduler::{self, Event, EventKey, Thread, ThreadId, WaitKey};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use std::collections::{BTreeMap, VecDeque};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;
use xxhash_rust::xxh3::Xxh3Default;

/// The system clock at the start: 2027-01-01T00:00:00Z.
const UNIX_START_NANOS: u64 = 1_798_761_600_000_000_000;
/// The monotonic clock at the start. Programs subtract durations from it.
const UPTIME_NANOS: u64 = 1_000_000_000_000_000;
/// Reading a clock takes time, so that a loop which waits for the clock ends.
const CLOCK_READ_NANOS: u64 = 50;

static KERNEL: Mutex<Option<Kernel>> = Mutex::new(None);

pub(crate) struct Kernel {
    pub(crate) settings: Settings,
    pub(crate) random: fastrand::Rng,
    /// Nanoseconds since the start.
    pub(crate) now: u64,
    pub(crate) trace: Xxh3Default,
    pub(crate) events: BTreeMap<EventKey, Event>,
    pub(crate) processes: Vec<ProcessState>,
    pub(crate) threads: Vec<Thread>,
    pub(crate) running: ThreadId,
    pub(crate) waiters: BTreeMap<WaitKey, VecDeque<ThreadId>>,
    pub(crate) descriptors: Vec<Option<Descriptor>>,
    pub(crate) objects: Vec<Object>,
    pub(crate) listeners: BTreeMap<SocketAddrV4, ObjectId>,
    pub(crate) links: BTreeMap<(Ipv4Addr, Ipv4Addr), Link>,
    event_count: u64,
}

pub(crate) struct ProcessState {
    pub(crate) address: Ipv4Addr,
    pub(crate) has_exited: bool,
    pub(crate) frozen_until: u64,
    /// The duration of a stall that a thread of this process will have soon.
    pub(crate) next_stall: Option<u64>,
    /// See [`Settings::swap_statics`].
    pub(crate) saved_statics: Option<[i64; 3]>,
    clock_offset_nanos: i64,
}

impl ProcessState {
    pub(crate) fn new(address: Ipv4Addr, clock_offset_ms: i64) -> Self {
        Self {
            address,
            has_exited: false,
            frozen_until: 0,
            next_stall: None,
            saved_statics: None,
            clock_offset_nanos: clock_offset_ms * 1_000_000,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Clock {
    System,
    Monotonic,
}

/// Makes the calling thread the first thread of the first process.
pub(crate) fn start(settings: Settings) {
    let previous = KERNEL.lock().replace(Kernel {
        settings,
        random: fastrand::Rng::with_seed(settings.seed),
        now: 0,
        trace: Xxh3Default::new(),
        events: BTreeMap::new(),
        processes: vec![ProcessState::new(settings.address, 0)],
        threads: vec![Thread::new(0)],
        running: 0,
        waiters: BTreeMap::new(),
        descriptors: Vec::new(),
        objects: Vec::new(),
        listeners: BTreeMap::new(),
        links: BTreeMap::new(),
        event_count: 0,
    });
    assert!(previous.is_none(), "a program can run only one simulation");
    scheduler::enter();
}

/// The caller must drop the guard before it waits.
pub(crate) fn kernel() -> MappedMutexGuard<'static, Kernel> {
    let guard = KERNEL.try_lock().expect("only one simulated thread runs");
    MutexGuard::map(guard, |kernel| kernel.as_mut().expect("the simulation has started"))
}

pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX).min(u64::MAX / 4)
}

impl Kernel {
    /// The process of the running thread.
    pub(crate) fn process(&self) -> &ProcessState {
        &self.processes[self.threads[self.running].process]
    }

    pub(crate) fn schedule(&mut self, time: u64, event: Event) -> EventKey {
        self.event_count += 1;
        self.events.insert((time, self.event_count), event);
        (time, self.event_count)
    }

    pub(crate) fn read_clock(&mut self, clock: Clock) -> Duration {
        self.now += CLOCK_READ_NANOS;
        let start = match clock {
            Clock::System => UNIX_START_NANOS.saturating_add_signed(self.process().clock_offset_nanos),
            Clock::Monotonic => UPTIME_NANOS,
        };
        Duration::from_nanos(start + self.now)
    }
}
