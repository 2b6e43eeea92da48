//! How the process gets its memory from the system.

/// Turns transparent huge pages off for the process, unless `MIMALLOC_ALLOW_THP` leaves the choice to the allocator.
///
/// The allocator spreads blocks by thread and size over much address space and touches little of it. With huge pages one
/// touched byte makes 2 MiB resident. Its feature `no_thp` would not help on systems that give them without being asked.
pub fn avoid_huge_pages() {
    if std::env::var_os("MIMALLOC_ALLOW_THP").is_none() {
        tidemill_runtime::platform::disable_huge_pages();
    }
}
