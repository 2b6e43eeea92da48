//! The memory budget of the process. Default limits and the sizes of caches follow it.

use crate::platform::memory_limit_bytes;
use std::sync::OnceLock;

/// With this budget or more, caches and write buffers have their full size.
const FULL_SIZE_BUDGET: u64 = 1 << 30;
/// A cache keeps at least this part of its size.
const SHRINK_MAX: u64 = 8;

static STARTUP_BUDGET: OnceLock<Option<u64>> = OnceLock::new();

/// `limits.memoryBytes`, or else 90% of the container's limit.
#[must_use]
pub fn budget(configured: Option<u64>) -> Option<u64> {
    configured.or_else(|| Some(memory_limit_bytes()? / 10 * 9))
}

/// Sets the budget for [`scaled`], once, before the store is opened.
pub fn set_startup_budget(configured: Option<u64>) {
    STARTUP_BUDGET.get_or_init(|| budget(configured));
}

/// The budget of [`set_startup_budget`].
#[must_use]
pub fn startup_budget() -> Option<u64> {
    *STARTUP_BUDGET.get()?
}

/// The size of a cache or write buffer whose full size is `bytes`.
#[must_use]
pub fn scaled(bytes: usize) -> usize {
    let Some(Some(budget)) = STARTUP_BUDGET.get() else { return bytes };
    let budget = (*budget).clamp(FULL_SIZE_BUDGET / SHRINK_MAX, FULL_SIZE_BUDGET);
    usize::try_from(bytes as u64 * budget / FULL_SIZE_BUDGET).unwrap_or(bytes)
}
