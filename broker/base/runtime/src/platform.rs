//! The calls that differ between operating systems. `linux` and `portable` define the same items.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod portable;

#[cfg(target_os = "linux")]
pub use linux::*;
#[cfg(not(target_os = "linux"))]
pub use portable::*;

/// The name of this machine, or `None` if it has no name.
#[must_use]
pub fn host_name() -> Option<String> {
    Some(rustix::system::uname().nodename().to_str().ok()?.trim().to_owned()).filter(|name| !name.is_empty())
}
