//! The replaced functions of the C library. Their callers must meet the requirements of the manual pages.
//!
//! A variadic function is defined with the most arguments that it takes. Linux passes both kinds in the same registers.

/// The C library's own definition of a function.
macro_rules! real {
    ($name:ident: fn($($argument:ty),*) -> $output:ty) => {{
        use std::sync::atomic::{AtomicPtr, Ordering::Relaxed};
        static ADDRESS: AtomicPtr<libc::c_void> = AtomicPtr::new(std::ptr::null_mut());
        if ADDRESS.load(Relaxed).is_null() {
            let name = concat!(stringify!($name), "\0");
            ADDRESS.store(libc::dlsym(libc::RTLD_NEXT, name.as_ptr().cast()), Relaxed);
        }
        std::mem::transmute::<*mut libc::c_void, unsafe extern "C" fn($($argument),*) -> $output>(ADDRESS.load(Relaxed))
    }};
}

/// Defines functions that run their body on a simulated thread if their condition holds, and the real function otherwise.
macro_rules! replace {
    ($(fn $name:ident($($argument:ident: $kind:ty),*) -> $output:ty $(, if $condition:expr)? => $body:expr;)*) => {$(
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($argument: $kind),*) -> $output {
            // SAFETY: The caller meets the requirements of the real function, which has this signature.
            unsafe {
                if crate::scheduler::is_simulated() $(&& $condition)? {
                    $body
                } else {
                    real!($name: fn($($kind),*) -> $output)($($argument),*)
                }
            }
        }
    )*};
}

mod environment;
mod polling;
mod sockets;
pub(crate) mod threads;
pub(crate) mod turn;

use crate::descriptors::Result;
use libc::timespec;
use std::time::Duration;

/// Converts a result to a return value and `errno`.
fn status<T: From<i8>>(result: Result<T>) -> T {
    result.unwrap_or_else(|error| {
        // SAFETY: Each thread has its own `errno`.
        unsafe { *libc::__errno_location() = error };
        T::from(-1)
    })
}

fn duration_of(time: &timespec) -> Duration {
    Duration::new(time.tv_sec.max(0) as u64, time.tv_nsec as u32)
}
