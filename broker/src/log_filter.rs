//! The filter of `TIDEMILL_LOG`.
