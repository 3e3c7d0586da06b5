//! Finds the process that occupies a port which the ingress needs.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

/// State of a listening socket in `/proc/net/tcp`.
const LISTEN: &str = "0A";

/// Parses the address and inode of a listening socket from a line of `/proc/net/tcp` or `tcp6`.
fn listener(line: &str) -> Option<(SocketAddr, String)> {
    let words: Vec<_> = line.split_whitespace().collect();
    let [_, local, _, LISTEN, _, _, _, _, _, inode, ..] = words[..] else {
        return None;
    };
    let (ip, port) = local.split_once(':')?;
    // The kernel prints the address as 32-bit words in hexadecimal, in the machine's byte order.
    let mut bytes = Vec::new();
    for at in (0..ip.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(ip.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(&bytes[..]) {
        Ok(four) => IpAddr::from(four),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    let port = u16::from_str_radix(port, 16).ok()?;
    Some((SocketAddr::new(ip.to_canonical(), port), inode.to_owned()))
}

fn inode_at(wanted: SocketAddr) -> Option<String> {
    // Listeners come first. Skip the connections after them, which may be many.
    let listeners = |file| {
        let lines = BufReader::new(file).lines().skip(1);
        lines.map_while(|line| listener(&line.ok()?))
    };
    let collides = |(other, _): &(SocketAddr, _)| {
        let is_any = other.ip().is_unspecified() || wanted.ip().is_unspecified();
        other.port() == wanted.port() && (is_any || other.ip() == wanted.ip())
    };
    let files = ["/proc/net/tcp", "/proc/net/tcp6"].map(File::open);
    let mut all = files.into_iter().flatten().flat_map(listeners);
    all.find(collides).map(|(_, inode)| inode)
}

/// Returns `NAME (PID N)` of the listening process, if it is visible to this one.
pub(crate) fn of(address: SocketAddr) -> Option<String> {
    let socket = format!("socket:[{}]", inode_at(address)?);
    let is_listening_socket =
        |fd: fs::DirEntry| fs::read_link(fd.path()).is_ok_and(|to| to == Path::new(&socket));
    let describe = |process: fs::DirEntry| {
        let pid: u32 = process.file_name().to_str()?.parse().ok()?;
        let mut files = fs::read_dir(process.path().join("fd")).ok()?.flatten();
        let name = files.any(is_listening_socket).then(|| process.path().join("comm"))?;
        let name = fs::read_to_string(name).ok()?;
        Some(format!("{} (PID {pid})", name.trim().escape_debug()))
    };
    fs::read_dir("/proc").ok()?.flatten().find_map(describe)
}
