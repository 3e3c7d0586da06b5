//! The states of a device, and the rules that the kernel applies to every change (`drbd_state.c`).

use types::replication::{Device, DiskState, LinkState};

/// The state of a disk. The rules depend on the order, which is the kernel's.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Disk {
    #[default]
    Diskless,
    Inconsistent,
    Outdated,
    Unknown,
    Consistent,
    UpToDate,
}

/// The state of the connection, in the kernel's order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Link {
    #[default]
    StandAlone,
    /// `WFConnection`.
    Waiting,
    /// `WFReportParams`: the sockets exist, and the peer's state has not arrived.
    Greeting,
    Connected,
    BitmapSource,
    BitmapTarget,
    /// `WFSyncUUID`.
    AwaitingSyncId,
    SyncSource,
    SyncTarget,
    Verifying,
}

/// Why the kernel refuses a requested state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Defect {
    TwoPrimaries,
    NoCurrentDisk,
    PeerNotFenced,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) is_primary: bool,
    pub(crate) is_peer_primary: bool,
    pub(crate) link: Link,
    pub(crate) disk: Disk,
    pub(crate) peer_disk: Disk,
    /// `susp_fen`: I/O is suspended until the peer is fenced or back.
    pub(crate) awaits_fence: bool,
    /// `susp_nod`: I/O is suspended because no current data is accessible.
    pub(crate) awaits_data: bool,
}

impl State {
    pub(crate) fn is_frozen(self) -> bool {
        self.awaits_fence || self.awaits_data
    }

    pub(crate) fn is_connected(self) -> bool {
        self.link >= Link::Connected
    }

    pub(super) fn has_disk(self) -> bool {
        self.disk > Disk::Diskless
    }

    pub(crate) fn is_in_sync(self) -> bool {
        (self.disk, self.peer_disk) == (Disk::UpToDate, Disk::UpToDate)
    }

    pub(super) fn has_data(self) -> bool {
        self.disk == Disk::UpToDate || self.peer_disk == Disk::UpToDate
    }

    /// Whether writes are sent to the peer.
    pub(super) fn replicates(self) -> bool {
        self.peer_disk == Disk::UpToDate
            || (self.peer_disk > Disk::Diskless && self.link > Link::Connected)
    }

    fn needs_fence(self) -> bool {
        self.is_primary && !self.is_connected() && self.peer_disk > Disk::Outdated
    }

    /// Adds the changes that a change from `old` implies, as `sanitize_state` does.
    pub(super) fn sanitized(mut self, old: Self, freezes_without_data: bool) -> Self {
        use Disk::{Consistent, Diskless, Inconsistent, Outdated, Unknown, UpToDate};
        if self.is_connected() {
            if self.disk == Diskless || self.peer_disk == Diskless {
                self.link = Link::Connected;
            }
            // This also happens if the peer has no disk, so that nothing was compared.
            for disk in [&mut self.disk, &mut self.peer_disk] {
                if matches!(*disk, Consistent | Outdated) {
                    *disk = UpToDate;
                }
            }
        } else {
            self.is_peer_primary = false;
            if !matches!(self.peer_disk, Inconsistent | Outdated) {
                self.peer_disk = Unknown;
            }
        }
        (self.disk, self.peer_disk) = match self.link {
            Link::BitmapSource => (UpToDate, self.peer_disk.min(Consistent)),
            Link::BitmapTarget | Link::AwaitingSyncId => (self.disk.min(Outdated), UpToDate),
            Link::SyncSource => (UpToDate, Inconsistent),
            Link::SyncTarget => (Inconsistent, UpToDate),
            Link::Verifying => (UpToDate, UpToDate),
            _ => (self.disk, self.peer_disk),
        };
        // The fencing policy is an option of the disk, so it is lost with the disk.
        self.awaits_fence |= old.has_disk() && self.needs_fence() && !old.needs_fence();
        let lacks_data = |state: Self| state.is_primary && !state.has_data();
        self.awaits_data |= freezes_without_data && lacks_data(self) && !lacks_data(old);
        self
    }

    /// Why a request for this state is refused, as in `is_valid_state`.
    pub(super) fn defect(self) -> Option<Defect> {
        if self.is_primary && self.is_peer_primary {
            Some(Defect::TwoPrimaries)
        } else if (self.is_primary || self.link > Link::Connected) && !self.has_data() {
            Some(Defect::NoCurrentDisk)
        } else {
            self.needs_fence().then_some(Defect::PeerNotFenced)
        }
    }

    /// Whether the peer's copy has stopped receiving writes since `old`.
    pub(super) fn has_lost_peer_data(self, old: Self) -> bool {
        use Disk::{Diskless, Outdated, Unknown};
        match old.peer_disk {
            Diskless | Outdated => false,
            Unknown => matches!(self.peer_disk, Diskless | Outdated),
            _ => matches!(self.peer_disk, Diskless | Outdated | Unknown),
        }
    }

    /// Returns what `drbdsetup` shows.
    pub(crate) fn device(self) -> Device {
        let show = |disk| match disk {
            Disk::Diskless => DiskState::Diskless,
            Disk::Inconsistent => DiskState::Inconsistent,
            Disk::Outdated => DiskState::Outdated,
            Disk::Unknown => DiskState::Unknown,
            Disk::Consistent => DiskState::Consistent,
            Disk::UpToDate => DiskState::UpToDate,
        };
        Device {
            is_primary: self.is_primary,
            link: match self.link {
                Link::StandAlone => LinkState::StandAlone,
                Link::Waiting | Link::Greeting => LinkState::Connecting,
                Link::Connected => LinkState::Connected,
                Link::Verifying => LinkState::Verifying,
                _ => LinkState::Resyncing,
            },
            disk: show(self.disk),
            peer_disk: show(self.peer_disk),
            is_frozen: self.is_frozen(),
            percent: 0,
        }
    }
}
