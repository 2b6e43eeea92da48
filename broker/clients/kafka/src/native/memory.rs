//! librdkafka allocates with the C library, and not with the broker's allocator.

/// Returns the memory that librdkafka has freed to the system. glibc keeps a free page while a later one is in use. Blocks.
pub fn release_freed_memory() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        // SAFETY: This is the signature in <malloc.h>. The function is thread-safe, and accepts every argument.
        unsafe extern "C" {
            safe fn malloc_trim(pad: usize) -> std::ffi::c_int;
        }
        malloc_trim(0);
    }
}

#[cfg(all(test, target_os = "linux", target_env = "gnu"))]
mod tests {
    use tidemill_runtime::platform::resident_bytes;

    /// Tests allocate with the C library.
    #[test]
    fn free_pages_between_used_ones_are_released() {
        let mut blocks = Vec::from_iter((0..25_600).map(|_| vec![1_u8; 10_000]));
        let _used = Vec::from_iter(blocks.iter_mut().step_by(100).map(std::mem::take));
        drop(blocks);
        let before = resident_bytes().unwrap();

        super::release_freed_memory();

        let released = before.saturating_sub(resident_bytes().unwrap());
        assert!(released > 128_000_000, "{released} of 256 MB were released");
    }
}
