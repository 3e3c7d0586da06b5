//! Describes the volumes that a target is going to back up without being asked.

use wire::swarm::v1::VolumeSize;

use crate::out::human;

/// Maximum number of volumes that are listed. The largest come first.
const LISTED_MAX: usize = 20;

/// A volume with default backups.
#[derive(Debug)]
pub struct Volume {
    /// The name that users know it by.
    pub name: String,
    /// `None` if its node has not measured it.
    pub size: Option<VolumeSize>,
}

/// Returns the lines that list the volumes and their total size. `cron` is the target's schedule.
pub fn describe(cron: &str, mut volumes: Vec<Volume>) -> Vec<String> {
    let bytes = |volume: &Volume| volume.size.as_ref().map_or(0, |size| size.bytes);
    volumes.sort_by_key(|volume| std::cmp::Reverse(bytes(volume)));

    let is_partial = volumes.iter().any(|one| one.size.as_ref().is_none_or(|size| size.is_partial));
    let total = size_text(volumes.iter().map(bytes).sum(), is_partial);
    let mut lines = vec![format!(
        "From the next time of its schedule ({cron}), the target backs up these volumes, with \
         {total} in all:"
    )];

    for Volume { name, size } in volumes.iter().take(LISTED_MAX) {
        let size = size.as_ref().map(|size| size_text(size.bytes, size.is_partial));
        lines.push(format!("  {name}: {}", size.as_deref().unwrap_or("size unknown")));
    }
    if volumes.len() > LISTED_MAX {
        lines.push(format!("  and {} smaller ones", volumes.len() - LISTED_MAX));
    }

    lines.push("To exclude a volume, give it `x-backup: false`.".to_owned());
    lines
}

fn size_text(bytes: u64, is_partial: bool) -> String {
    let size = human::bytes(bytes);
    if is_partial { format!("at least {size}") } else { size }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_total_is_a_lower_bound_unless_every_volume_was_measured() {
        let volume = |name: &str, bytes: Option<u64>| Volume {
            name: name.to_owned(),
            size: bytes.map(|bytes| VolumeSize { bytes, ..VolumeSize::default() }),
        };

        let lines = describe("@daily", vec![volume("a", Some(1)), volume("b", Some(2))]);
        assert!(lines[0].ends_with("with 3B in all:"), "{lines:?}");
        assert_eq!(lines[1..3], ["  b: 2B", "  a: 1B"]);

        let lines = describe("@daily", vec![volume("a", None), volume("b", Some(2))]);
        assert!(lines[0].ends_with("with at least 2B in all:"), "{lines:?}");
        assert_eq!(lines[2], "  a: size unknown");
    }
}
