//! Selects the one thread that runs. A thread keeps running until it waits or writes to a socket.

use crate::c_library::turn::Turn;
use crate::descriptors::ObjectId;
use crate::kernel::{Kernel, kernel, nanos};
use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The longest usual delay between a wake-up and the start of the thread.
const WAKE_NANOS_MAX: u64 = 40_000;

/// Counts the thread switches, for a thread outside the simulation.
pub(crate) static SWITCHES: AtomicU64 = AtomicU64::new(0);

pub(crate) type ThreadId = usize;
/// The time of an event, and a number that orders events of the same time.
pub(crate) type EventKey = (u64, u64);

#[derive(Debug, Clone, Copy)]
pub(crate) enum Event {
    Run(ThreadId),
    /// The first segment in flight reaches this socket.
    Arrive(ObjectId),
}

/// Something that a thread can wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WaitKey {
    /// A futex or a condition variable.
    Address(usize),
    Object(ObjectId),
    Exit(ThreadId),
}

pub(crate) struct Thread {
    pub(crate) process: usize,
    pub(crate) handle: libc::pthread_t,
    pub(crate) has_exited: bool,
    /// The pointer that its routine has returned.
    pub(crate) output: usize,
    turn: &'static Turn,
    waits_for: Vec<WaitKey>,
    next_run: Option<EventKey>,
    was_woken: bool,
    stalled_until: u64,
}

impl Thread {
    pub(crate) fn new(process: usize) -> Self {
        Self {
            process,
            handle: 0,
            has_exited: false,
            output: 0,
            turn: Box::leak(Box::default()),
            waits_for: Vec::new(),
            next_run: None,
            was_woken: false,
            stalled_until: 0,
        }
    }
}

thread_local! {
    static IS_SIMULATED: Cell<bool> = const { Cell::new(false) };
}

pub(crate) fn is_simulated() -> bool {
    IS_SIMULATED.get()
}

pub(crate) fn enter() {
    IS_SIMULATED.set(true);
}

/// Stops the simulation. The calling thread uses the real system again.
pub(crate) fn leave() {
    IS_SIMULATED.set(false);
}

/// Lets other threads run until one of `keys` is woken or `timeout` has passed. Returns whether it was woken.
pub(crate) fn wait(keys: &[WaitKey], timeout: Option<Duration>) -> bool {
    let (own, next) = {
        let mut kernel = kernel();
        let id = kernel.running;
        kernel.threads[id].was_woken = false;
        for key in keys {
            kernel.waiters.entry(*key).or_default().push_back(id);
            kernel.threads[id].waits_for.push(*key);
        }
        if let Some(timeout) = timeout {
            kernel.run_after(id, nanos(timeout));
        }
        (kernel.threads[id].turn, kernel.select_thread())
    };
    if !std::ptr::eq(own, next) {
        own.pass_to(next);
    }
    let kernel = kernel();
    kernel.threads[kernel.running].was_woken
}

pub(crate) fn sleep(duration: Duration) {
    wait(&[], Some(duration));
}

/// Sometimes lets other threads run, as a busy machine does.
pub(crate) fn preempt() {
    let is_preempted = kernel().random.u8(..8) == 0;
    if is_preempted {
        sleep(Duration::ZERO);
    }
}

/// Ends the calling thread's part in the simulation. It never returns, because the C library would free the thread's memory
/// while another thread runs.
pub(crate) fn exit() {
    let mut kernel = kernel();
    let id = kernel.running;
    kernel.threads[id].has_exited = true;
    kernel.wake(WaitKey::Exit(id), usize::MAX);
    drop(kernel);
    wait(&[], None);
}

impl Kernel {
    /// Adds a thread to the running process. It must wait for its turn before it does anything.
    pub(crate) fn add_thread(&mut self) -> (ThreadId, &'static Turn) {
        let id = self.threads.len();
        self.threads.push(Thread::new(self.threads[self.running].process));
        self.run_after(id, 0);
        (id, self.threads[id].turn)
    }

    /// Wakes up to `count` threads, and returns their number.
    pub(crate) fn wake(&mut self, key: WaitKey, count: usize) -> usize {
        for woken in 0..count {
            let Some(&id) = self.waiters.get(&key).and_then(|waiters| waiters.front()) else { return woken };
            self.stop_waiting(id);
            self.threads[id].was_woken = true;
            self.run_after(id, 0);
        }
        count
    }

    pub(crate) fn stall(&mut self, process: usize, duration: Duration, is_one_thread: bool) {
        let process = &mut self.processes[process];
        if is_one_thread {
            process.next_stall = Some(nanos(duration));
        } else {
            process.frozen_until = process.frozen_until.max(self.now + nanos(duration));
        }
    }

    fn stop_waiting(&mut self, id: ThreadId) {
        while let Some(key) = self.threads[id].waits_for.pop() {
            let Some(waiters) = self.waiters.get_mut(&key) else { continue };
            waiters.retain(|waiter| *waiter != id);
            if waiters.is_empty() {
                self.waiters.remove(&key);
            }
        }
    }

    fn run_after(&mut self, id: ThreadId, delay: u64) {
        if let Some(previous) = self.threads[id].next_run {
            self.events.remove(&previous);
        }
        let is_busy = self.random.u16(..1_000) == 0;
        let longest = if is_busy { nanos(self.settings.scheduling_delay) } else { WAKE_NANOS_MAX };
        let time = self.now + delay + self.random.u64(..=longest);
        self.threads[id].next_run = Some(self.schedule(time, Event::Run(id)));
    }

    /// Advances the time until a thread can run, and makes it the running thread.
    fn select_thread(&mut self) -> &'static Turn {
        loop {
            let ((time, _), event) = self.events.pop_first().expect("all threads wait forever");
            self.now = self.now.max(time);
            match event {
                Event::Arrive(socket) => self.arrive(socket),
                Event::Run(id) if self.can_run(id) => return self.switch_to(id),
                Event::Run(_) => {}
            }
        }
    }

    /// Postpones a thread that is frozen or stalled.
    fn can_run(&mut self, id: ThreadId) -> bool {
        let thread = &mut self.threads[id];
        let process = &mut self.processes[thread.process];
        if let Some(stall) = process.next_stall.take_if(|_| self.random.u8(..16) == 0) {
            thread.stalled_until = self.now + stall;
        }
        let pause = thread.stalled_until.max(process.frozen_until).saturating_sub(self.now);
        if process.has_exited {
            self.stop_waiting(id);
            return false;
        }
        if pause > 0 {
            self.run_after(id, pause);
        }
        pause == 0
    }

    fn switch_to(&mut self, id: ThreadId) -> &'static Turn {
        let (from, to) = (self.threads[self.running].process, self.threads[id].process);
        if from != to {
            self.processes[from].saved_statics =
                Some((self.settings.swap_statics)(self.processes[to].saved_statics));
        }
        self.stop_waiting(id);
        self.running = id;
        SWITCHES.fetch_add(1, Ordering::Relaxed);
        self.trace.update(&(self.now ^ (id as u64) << 48).to_le_bytes());
        self.threads[id].turn
    }
}
