//! Closes inherited file descriptors. A long-lived process would otherwise hold its parent's locks
//! and pipes open.
//!
//! Call [`close`] before the process opens anything itself.

use std::fs;
use std::os::fd::RawFd;

/// The highest descriptor of the standard streams.
const STANDARD: RawFd = 2;

/// Closes everything but standard input, output and error.
pub fn close() {
    let open = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let numbers: Vec<RawFd> =
        open.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    for number in numbers.into_iter().filter(|number| *number > STANDARD) {
        // One descriptor belonged to the listing, and is already closed.
        let _ = nix::unistd::close(number);
    }
}
