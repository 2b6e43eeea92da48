//! Passes control from one simulated thread to the next.

#[cfg(not(target_arch = "x86_64"))]
pub(crate) use futex::Turn;
#[cfg(target_arch = "x86_64")]
pub(crate) use stack::Turn;

/// The first thread does the work of all threads. It switches to their stacks and their thread-local storage, which is
/// much faster than a switch in the kernel. Their own kernel threads sleep.
#[cfg(target_arch = "x86_64")]
mod stack {
    use std::arch::naked_asm;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// The stack pointer of a waiting thread, or 0 before its start.
    #[derive(Default)]
    #[repr(transparent)]
    pub(crate) struct Turn(AtomicUsize);

    impl Turn {
        /// A new thread waits here for its first turn.
        pub(crate) fn wait_for_first(&self) {
            // SAFETY: The kernel thread never uses its stack again.
            unsafe { switch(self, std::ptr::null()) }
        }

        /// Continues the thread of `next`, and returns at the next turn of the caller.
        pub(crate) fn pass_to(&self, next: &Self) {
            while next.0.load(Ordering::Acquire) == 0 {
                // SAFETY: The call has no arguments.
                unsafe { real!(sched_yield: fn() -> libc::c_int)() };
            }
            // SAFETY: Only the caller runs, so `next` has saved its registers. A simulated thread never exits.
            unsafe { switch(self, next) }
        }
    }

    /// Saves the registers that a call preserves. Then it restores those of `next`, or sleeps forever if that is null.
    #[unsafe(naked)]
    unsafe extern "sysv64" fn switch(own: &Turn, next: *const Turn) {
        naked_asm!(
            "push rbp; push rbx; push r12; push r13; push r14; push r15",
            "rdfsbase rax; push rax",
            "mov [rdi], rsp",
            "test rsi, rsi; jz 2f",
            "mov rsp, [rsi]",
            "pop rax; wrfsbase rax",
            "pop r15; pop r14; pop r13; pop r12; pop rbx; pop rbp",
            "ret",
            "2: mov eax, {pause}; syscall; jmp 2b",
            pause = const libc::SYS_pause,
        )
    }
}

#[cfg(not(target_arch = "x86_64"))]
mod futex {
    use libc::{c_int, c_long, timespec};
    use std::sync::atomic::{AtomicU32, Ordering};

    /// 1 if the thread may run.
    #[derive(Default)]
    pub(crate) struct Turn(AtomicU32);

    impl Turn {
        pub(crate) fn wait_for_first(&self) {
            while self.0.swap(0, Ordering::Acquire) == 0 {
                self.futex(libc::FUTEX_WAIT, 0);
            }
        }

        pub(crate) fn pass_to(&self, next: &Self) {
            next.0.store(1, Ordering::Release);
            next.futex(libc::FUTEX_WAKE, 1);
            self.wait_for_first();
        }

        fn futex(&self, operation: c_int, value: c_int) {
            // SAFETY: These operations read only the given word.
            unsafe {
                let call = real!(syscall: fn(c_long, *mut u32, c_int, c_int, *const timespec) -> c_long);
                call(
                    libc::SYS_futex,
                    self.0.as_ptr(),
                    operation | libc::FUTEX_PRIVATE_FLAG,
                    value,
                    std::ptr::null(),
                );
            }
        }
    }
}
