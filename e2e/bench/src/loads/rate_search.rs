//! Searches for the highest message rate that meets a condition.

use anyhow::Result;

const RATE_MIN: u32 = 30;
const RATE_START: u32 = 1_000;
const RATE_MAX: u32 = 1_024_000;

/// Doubles the rate until `passes` returns false, and then bisects to within an eighth of the result. The result is the
/// last rate that passed.
pub(crate) async fn highest(mut passes: impl AsyncFnMut(u32) -> Result<bool>) -> Result<Option<u32>> {
    let (mut passed, mut failed, mut rate) = (None, None, RATE_START);
    while (RATE_MIN..=RATE_MAX).contains(&rate) {
        if passes(rate).await? {
            passed = Some(rate);
        } else {
            failed = Some(rate);
        }
        rate = match (passed, failed) {
            (_, None) => rate * 2,
            (None, _) => rate / 2,
            (Some(low), Some(high)) if high - low > low / 8 => low.midpoint(high),
            (Some(_), Some(_)) => break,
        };
    }
    Ok(passed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_search_ends_just_below_the_capacity() {
        for (capacity, found) in
            [(20, None), (640, Some(625)), (11_500, Some(11_000)), (u32::MAX, Some(RATE_MAX))]
        {
            assert_eq!(highest(async |rate| Ok(rate <= capacity)).await.unwrap(), found);
        }
    }
}
