//! Addresses Unix sockets in directories with long paths.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

/// Calls `act` with a short path to `dir/NAME.sock`. A socket address is limited to 107 bytes, and
/// the path of a state directory may be longer.
pub(crate) fn with_socket_path<T>(
    dir: &Path,
    name: &str,
    act: fn(String) -> io::Result<T>,
) -> io::Result<T> {
    let dir = File::open(dir)?;
    act(format!("/proc/self/fd/{}/{name}.sock", dir.as_raw_fd()))
}
