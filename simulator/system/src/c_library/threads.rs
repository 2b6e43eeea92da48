//! Threads and locks: futexes for Rust, and C11 threads and read-write locks for librdkafka.

use super::environment::fill_randomly;
use super::turn::Turn;
use super::{duration_of, status};
use crate::descriptors::Result;
use crate::kernel::{Clock, kernel};
use crate::scheduler::{self, WaitKey, sleep, wait};
use libc::{
    c_int, c_long, c_void, pthread_attr_t, pthread_key_t, pthread_mutex_t, pthread_rwlock_t, pthread_t,
    timespec,
};
use std::ptr::{null, null_mut, without_provenance};
use std::sync::LazyLock;
use std::time::Duration;

const THRD_TIMEDOUT: c_int = 4;
const LOCK_RETRY_MIN: Duration = Duration::from_micros(10);
const LOCK_RETRY_MAX: Duration = Duration::from_millis(10);

/// The `int` of a C11 thread is returned in the same register.
type Routine = unsafe extern "C" fn(*mut c_void) -> *mut c_void;

/// Restricts the calling thread and its later threads and processes to one of the allowed CPUs. A switch between threads is
/// then cheap, and programs see one core on every machine.
pub fn pin_to_cpu(index: usize) {
    // SAFETY: The sets are initialized, and have the given size.
    unsafe {
        let mut set: libc::cpu_set_t = std::mem::zeroed();
        libc::sched_getaffinity(0, size_of_val(&set), &mut set);
        let allowed: Vec<_> =
            (0..libc::CPU_SETSIZE as usize).filter(|cpu| libc::CPU_ISSET(*cpu, &set)).collect();
        libc::CPU_ZERO(&mut set);
        libc::CPU_SET(allowed[index % allowed.len()], &mut set);
        libc::sched_setaffinity(0, size_of_val(&set), &set);
        // A woken thread then starts when the previous one waits, which saves two switches.
        libc::sched_setscheduler(0, libc::SCHED_BATCH, &std::mem::zeroed());
    }
}

/// Gives the programs that the calling thread starts the same addresses in each run. `parking_lot` decides by the address of
/// a lock when it is fair. Some containers reject the call, and a few seeds then do not repeat.
pub fn disable_address_randomization() {
    // SAFETY: The call has no pointers.
    unsafe { libc::personality(libc::ADDR_NO_RANDOMIZE as libc::c_ulong) };
}

/// Its destructor runs when a thread exits.
static EXIT_KEY: LazyLock<pthread_key_t> = LazyLock::new(|| {
    let mut key = 0;
    // SAFETY: The destructor accepts any value.
    unsafe { libc::pthread_key_create(&mut key, Some(on_exit)) };
    key
});

/// Waits for the second round of destructors, so that all others run in the simulation.
extern "C" fn on_exit(round: *mut c_void) {
    if round.addr() == 1 {
        // SAFETY: The key exists.
        unsafe { libc::pthread_setspecific(*EXIT_KEY, without_provenance(2)) };
    } else {
        scheduler::exit();
    }
}

struct Start {
    turn: &'static Turn,
    routine: Routine,
    argument: *mut c_void,
}

unsafe extern "C" fn start_thread(start: *mut c_void) -> *mut c_void {
    // SAFETY: `create` passes a box, with the routine and the argument of its caller.
    unsafe {
        // The first `free` of a thread maps an arena. Outside its turn, that would make addresses differ between runs.
        (*start.cast::<Start>()).turn.wait_for_first();
        let Start { routine, argument, .. } = *Box::from_raw(start.cast());
        scheduler::enter();
        libc::pthread_setspecific(*EXIT_KEY, without_provenance(1));
        let output = routine(argument);
        let mut kernel = kernel();
        let id = kernel.running;
        kernel.threads[id].output = output.expose_provenance();
        output
    }
}

unsafe fn create(
    handle: *mut pthread_t,
    attributes: *const pthread_attr_t,
    routine: Routine,
    argument: *mut c_void,
) -> c_int {
    let (id, turn) = kernel().add_thread();
    let start = Box::into_raw(Box::new(Start { turn, routine, argument }));
    // SAFETY: The arguments are those of `pthread_create`.
    unsafe {
        let create =
            real!(pthread_create: fn(*mut pthread_t, *const pthread_attr_t, Routine, *mut c_void) -> c_int);
        assert_eq!(create(handle, attributes, start_thread, start.cast()), 0, "cannot create a thread");
        kernel().threads[id].handle = *handle;
    }
    0
}

unsafe fn join(handle: pthread_t, output: *mut *mut c_void) -> c_int {
    let id =
        kernel().threads.iter().position(|thread| thread.handle == handle).expect("the thread is simulated");
    while !kernel().threads[id].has_exited {
        wait(&[WaitKey::Exit(id)], None);
    }
    // SAFETY: The caller passes room for the output, or null.
    if let Some(output) = unsafe { output.as_mut() } {
        *output = std::ptr::with_exposed_provenance_mut(kernel().threads[id].output);
    }
    0
}

unsafe fn futex(word: *const u32, operation: c_int, value: u32, timeout: *const timespec) -> Result<c_long> {
    let (key, command) = (WaitKey::Address(word.addr()), operation & libc::FUTEX_CMD_MASK);
    let start = match command {
        libc::FUTEX_WAKE => return Ok(kernel().wake(key, value as usize) as c_long),
        libc::FUTEX_WAIT => Duration::ZERO,
        libc::FUTEX_WAIT_BITSET => kernel().read_clock(Clock::Monotonic),
        _ => panic!("futex operation {command} is not simulated"),
    };
    // SAFETY: A caller that waits passes a valid word, and a valid timeout or none.
    let (current, timeout) = unsafe { (word.read_volatile(), timeout.as_ref()) };
    if current != value {
        return Err(libc::EAGAIN);
    }
    let timeout = timeout.map(|timeout| duration_of(timeout).saturating_sub(start));
    if wait(&[key], timeout) { Ok(0) } else { Err(libc::ETIMEDOUT) }
}

/// A lock is rarely held by a thread that does not run, so polling is cheap.
fn lock(try_lock: impl Fn() -> c_int) -> c_int {
    let mut pause = LOCK_RETRY_MIN;
    while try_lock() != 0 {
        sleep(pause);
        pause = LOCK_RETRY_MAX.min(pause * 2);
    }
    0
}

unsafe fn wait_for_condition(
    condition: *mut c_void,
    mutex: *mut pthread_mutex_t,
    timeout: Option<Duration>,
) -> c_int {
    // SAFETY: The caller holds the mutex.
    unsafe { libc::pthread_mutex_unlock(mutex) };
    let was_woken = wait(&[WaitKey::Address(condition.addr())], timeout);
    // SAFETY: The mutex still exists.
    lock(|| unsafe { libc::pthread_mutex_trylock(mutex) });
    if was_woken { 0 } else { THRD_TIMEDOUT }
}

fn signal_condition(condition: *mut c_void, count: usize) -> c_int {
    kernel().wake(WaitKey::Address(condition.addr()), count);
    0
}

replace! {
    fn pthread_create(handle: *mut pthread_t, attributes: *const pthread_attr_t, routine: Routine, argument: *mut c_void) -> c_int =>
        create(handle, attributes, routine, argument);
    fn pthread_join(handle: pthread_t, output: *mut *mut c_void) -> c_int => join(handle, output);
    fn syscall(number: c_long, a: *mut c_void, b: usize, c: usize, d: *const timespec, e: usize, f: usize) -> c_long,
        if [libc::SYS_futex, libc::SYS_getrandom].contains(&number) => match number {
            libc::SYS_futex => status(futex(a.cast(), b as c_int, c as u32, d)),
            _ => fill_randomly(a, b) as c_long,
        };

    fn thrd_create(handle: *mut pthread_t, routine: Routine, argument: *mut c_void) -> c_int =>
        create(handle, null(), routine, argument);
    fn thrd_join(handle: pthread_t, code: *mut c_int) -> c_int => {
        let mut output = null_mut();
        let result = join(handle, &mut output);
        if let Some(code) = code.as_mut() {
            *code = output.addr() as c_int;
        }
        result
    };
    // In glibc, a `mtx_t` is a `pthread_mutex_t`.
    fn mtx_lock(mutex: *mut pthread_mutex_t) -> c_int => lock(|| libc::pthread_mutex_trylock(mutex));
    fn pthread_rwlock_rdlock(rwlock: *mut pthread_rwlock_t) -> c_int => lock(|| libc::pthread_rwlock_tryrdlock(rwlock));
    fn pthread_rwlock_wrlock(rwlock: *mut pthread_rwlock_t) -> c_int => lock(|| libc::pthread_rwlock_trywrlock(rwlock));
    fn cnd_wait(condition: *mut c_void, mutex: *mut pthread_mutex_t) -> c_int => wait_for_condition(condition, mutex, None);
    fn cnd_timedwait(condition: *mut c_void, mutex: *mut pthread_mutex_t, deadline: *const timespec) -> c_int => {
        let timeout = duration_of(&*deadline).saturating_sub(kernel().read_clock(Clock::System));
        wait_for_condition(condition, mutex, Some(timeout))
    };
    fn cnd_signal(condition: *mut c_void) -> c_int => signal_condition(condition, 1);
    fn cnd_broadcast(condition: *mut c_void) -> c_int => signal_condition(condition, usize::MAX);
}
