//! Converts a bind mount of a node's path to a volume, so that the path can be claimed. See
//! [`types::host_path`].

use std::os::unix::fs::FileTypeExt;

use docker_cli::parse::mount;
use types::container::Mount;
use types::host_path::{self, LABEL};

use super::deployed::Deployed;
use super::mounts::Pairs;

/// Returns the volume mount that stands for a bind mount, whether that is writable or not. Returns
/// `None` for a socket, a device or a system path, and for anything but a valid bind mount.
pub(in crate::spec) fn as_volume(bind: &Pairs, deployed: &Deployed) -> Option<Pairs> {
    let owned = bind.iter().map(|(k, v)| ((*k).to_owned(), v.clone()));
    let parsed = Mount::try_from(mount::from_pairs(owned).ok()?).ok()?;
    let path = &parsed.source;
    if parsed.kind != types::container::MountKind::Bind {
        return None;
    }

    // Stored by 0.4.0, which pinned paths in `/run`. One that has a volume stays pinned.
    let is_pinned_in_run =
        host_path::contains("/run", path) && deployed.has_volume(&host_path::volume_name(path));
    if !is_pinned_in_run && !holds_data(path) {
        return None;
    }

    let mut pairs = vec![("type", "volume".to_owned()), ("source", host_path::volume_name(path))];
    let is_kept = |key: &str| !matches!(key, "type" | "source") && !key.starts_with("bind-");
    pairs.extend(bind.iter().filter(|(key, _)| is_kept(key)).cloned());
    pairs.push(("volume-nocopy", "true".to_owned()));
    let options = host_path::driver_options(path).into_iter();
    pairs.extend(options.map(|(key, value)| ("volume-opt", format!("{key}={value}"))));
    let value = host_path::label_value(&parsed.bind.unwrap_or_default());
    pairs.push(("volume-label", format!("{LABEL}={value}")));
    Some(pairs)
}

/// Whether a path may hold data. A socket without a usual name is recognized if this machine has
/// it too.
fn holds_data(path: &str) -> bool {
    let is_special = std::fs::metadata(path).is_ok_and(|found| {
        let kind = found.file_type();
        kind.is_socket() || kind.is_fifo() || kind.is_block_device() || kind.is_char_device()
    });
    path.starts_with('/') && !host_path::is_system(path) && !is_special
}
