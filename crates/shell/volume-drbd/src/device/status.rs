//! Parses `/proc/drbd`, which the kernel writes without waiting for any device.

use types::replication::{Device, DiskState, LinkState};

use crate::files::Result;

/// The state of one device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Status {
    pub(crate) device: Device,
    pub(crate) out_of_sync_bytes: u64,
    /// The kibibytes that were written to the local copy. The counter wraps around.
    pub(crate) written: u64,
    /// The number of requests that the peer has yet to answer.
    pub(crate) pending: i64,
}

/// A device that exists, and has neither a disk nor a peer.
pub(crate) const UNCONFIGURED: Status = Status {
    device: Device {
        is_primary: false,
        link: LinkState::StandAlone,
        disk: DiskState::Diskless,
        peer_disk: DiskState::Unknown,
        is_frozen: false,
        percent: 0,
    },
    out_of_sync_bytes: 0,
    written: 0,
    pending: 0,
};

/// The version of the driver, such as `8.4.11`.
pub(crate) fn version(text: &str) -> Option<&str> {
    text.strip_prefix("version:")?.split_whitespace().next()
}

fn minor_of(line: &str) -> Option<u32> {
    line.split_once(": cs:")?.0.trim_start().parse().ok()
}

/// Returns the state of a device, or `None` if it does not exist.
pub(crate) fn parse(text: &str, minor: u32) -> Result<Option<Status>> {
    let mut lines = text.lines().skip_while(|line| minor_of(line) != Some(minor));
    let Some(first) = lines.next() else {
        return Ok(None);
    };
    let details: Vec<_> = lines.take_while(|line| minor_of(line).is_none()).collect();
    let status = parse_device(first, &details.join(" "));
    let unknown = || format!("cannot read the state of DRBD: {:?}", first.trim());
    status.map(Some).ok_or_else(unknown)
}

fn field<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    let mut words = text.split_whitespace();
    words.find_map(|word| word.strip_prefix(key))
}

fn parse_device(line: &str, details: &str) -> Option<Status> {
    let connection = field(line, "cs:")?;
    if connection == "Unconfigured" {
        return Some(UNCONFIGURED);
    }

    let (disk, peer_disk) = field(line, "ds:")?.split_once('/')?;
    let flags = line.split_whitespace().next_back()?;
    let device = Device {
        is_primary: either(field(line, "ro:")?, "Primary/", "Secondary/")?,
        link: link_state(connection)?,
        disk: disk_state(disk)?,
        peer_disk: disk_state(peer_disk)?,
        // The first flag is `s` while I/O is suspended, and `r` while it runs.
        is_frozen: either(flags, "s", "r")?,
        // Round down to steps of 5%, so that the report changes less often.
        percent: percent(details).map_or(0, |percent| percent.min(100) / 5 * 5),
    };

    let kibibytes: u64 = field(details, "oos:")?.parse().ok()?;
    Some(Status {
        device,
        out_of_sync_bytes: kibibytes.saturating_mul(1024),
        written: field(details, "dw:")?.parse().ok()?,
        pending: field(details, "pe:")?.parse().ok()?,
    })
}

/// Returns `true` if `word` starts with `yes`, `false` if it starts with `no`, and else `None`.
fn either(word: &str, yes: &str, no: &str) -> Option<bool> {
    let is_yes = word.starts_with(yes);
    (is_yes || word.starts_with(no)).then_some(is_yes)
}

fn percent(details: &str) -> Option<u32> {
    let mut labels = ["sync'ed:", "verified:"].into_iter();
    let (_, rest) = labels.find_map(|label| details.split_once(label))?;
    rest.split_once('.')?.0.trim().parse().ok()
}

fn link_state(name: &str) -> Option<LinkState> {
    Some(match name {
        "StandAlone" => LinkState::StandAlone,
        "Disconnecting" | "Unconnected" | "Timeout" | "BrokenPipe" | "NetworkFailure"
        | "ProtocolError" | "TearDown" | "WFConnection" | "WFReportParams" => LinkState::Connecting,
        "Connected" => LinkState::Connected,
        "StartingSyncS" | "StartingSyncT" | "WFBitMapS" | "WFBitMapT" | "WFSyncUUID"
        | "SyncSource" | "SyncTarget" | "PausedSyncS" | "PausedSyncT" | "Ahead" | "Behind" => {
            LinkState::Resyncing
        }
        "VerifyS" | "VerifyT" => LinkState::Verifying,
        _ => return None,
    })
}

fn disk_state(name: &str) -> Option<DiskState> {
    Some(match name {
        "Attaching" | "Negotiating" | "DUnknown" => DiskState::Unknown,
        "Diskless" | "Failed" => DiskState::Diskless,
        "Inconsistent" => DiskState::Inconsistent,
        "Outdated" => DiskState::Outdated,
        "Consistent" => DiskState::Consistent,
        "UpToDate" => DiskState::UpToDate,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SAMPLE: &str = "\
version: 8.4.11 (api:1/proto:86-101)
srcversion: 96ED19D4C144624490A9AB1
 0: cs:Connected ro:Secondary/Primary ds:UpToDate/UpToDate C r-----
    ns:0 nr:8 dw:8 dr:0 al:8 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:0

1000: cs:StandAlone ro:Primary/Unknown ds:UpToDate/DUnknown   s-----
    ns:4 nr:0 dw:4 dr:9 al:1 bm:0 lo:0 pe:1 ua:0 ap:1 ep:1 wo:f oos:12
1001: cs:Unconfigured
1002: cs:SyncTarget ro:Secondary/Primary ds:Inconsistent/UpToDate C r-----
    ns:0 nr:9 dw:9 dr:0 al:8 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:40960
\t[======>.............] sync'ed: 37.5% (40960/65536)K
\tfinish: 0:00:01 speed: 24,576 (24,576) want: 102,400 K/sec
1003: cs:VerifyS ro:Primary/Secondary ds:UpToDate/UpToDate C r-----
    ns:0 nr:0 dw:0 dr:9 al:0 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:4
\t[===================>] verified:100.0% (0/65536)K
";

    #[test]
    fn reads_each_device_from_its_own_lines() {
        let status = |minor| parse(SAMPLE, minor).unwrap().unwrap();
        assert_eq!(version(SAMPLE), Some("8.4.11"));
        assert!(status(0).device.is_in_sync() && !status(0).device.is_primary);
        let frozen = Device {
            is_primary: true,
            disk: DiskState::UpToDate,
            is_frozen: true,
            ..UNCONFIGURED.device
        };
        assert_eq!(status(1000).device, frozen);
        assert_eq!(status(1000).out_of_sync_bytes, 12 << 10);
        assert_eq!((status(1000).pending, status(1000).written), (1, 4));
        assert_eq!(status(1001), UNCONFIGURED);
        let progress = |minor| (status(minor).device.link, status(minor).device.percent);
        assert_eq!(progress(1002), (LinkState::Resyncing, 35));
        assert_eq!(progress(1003), (LinkState::Verifying, 100));
        assert_eq!(parse(SAMPLE, 100), Ok(None));
    }

    #[test]
    fn an_unknown_state_is_an_error_and_never_a_guess() {
        for (known, other) in [
            ("cs:StandAlone", "cs:Off"),
            ("ro:Primary", "ro:Unknown"),
            ("DUnknown", "Detaching"),
            ("s-----", "?-----"),
            ("oos:12", "oos:"),
        ] {
            assert!(parse(&SAMPLE.replace(known, other), 1000).is_err(), "{other}");
        }
    }

    proptest! {
        #[test]
        fn a_truncated_text_never_gives_another_state(length in 0..SAMPLE.len(), at in 0..4u32) {
            let state = |text| {
                let device = parse(text, 1000 + at).ok()??.device;
                Some(Device { percent: 0, ..device })
            };
            let read = state(&SAMPLE[..length]);
            prop_assert!(read.is_none() || read == state(SAMPLE));
        }

        #[test]
        fn damage_never_causes_a_panic(at in 0..SAMPLE.len(), noise in "\\PC{0,12}|[0-9]{25}") {
            let text = [&SAMPLE[..at], &noise, &SAMPLE[at..]].concat();
            for minor in 1000..1004 {
                if let Ok(Some(Status { device, .. })) = parse(&text, minor) {
                    prop_assert!(device.percent <= 100 && device.percent.is_multiple_of(5));
                }
            }
        }
    }
}
