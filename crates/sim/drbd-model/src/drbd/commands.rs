//! What `drbdsetup` asks of a device (`drbd_nl.c`).

use types::NodeId;

use super::generations::JUST_CREATED;
use super::protocol::Message;
use super::state::Defect;
use super::{Disk, Drbd, Kernel, Link};

pub(crate) type Result = std::result::Result<(), &'static str>;

fn require(condition: bool, error: &'static str) -> Result {
    condition.then_some(()).ok_or(error)
}

impl Drbd {
    /// Configures the device if necessary, applies the activity log, and attaches the files.
    pub(crate) fn attach(&mut self) -> Result {
        require(self.store.size > 0, "there are no files")?;
        self.kernel.is_configured = true;
        self.kernel.state = self.edited(|_| {});
        let (state, store) = (self.kernel.state, &mut self.store);
        require(!state.has_disk(), "the disk is already attached")?;
        require(!self.is_broken, "input/output error")?;
        let is_idle = state.link == Link::StandAlone && !state.is_primary;
        require(is_idle, "the model attaches only to an idle device")?;
        store.bitmap.append(&mut store.activity);
        if store.agreed_size == 0 {
            store.agreed_size = store.size;
        }
        self.kernel.size = store.agreed_size;
        self.kernel.is_crashed_primary = store.was_primary;
        let peer_disk = if store.is_peer_outdated { Disk::Outdated } else { state.peer_disk };
        let disk = match store.last_disk {
            Disk::Consistent | Disk::UpToDate if peer_disk == Disk::Outdated => Disk::UpToDate,
            last => last.clamp(Disk::Inconsistent, Disk::Consistent),
        };
        self.change(|state| (state.disk, state.peer_disk) = (disk, peer_disk));
        Ok(())
    }

    pub(crate) fn connect(&mut self, peer: NodeId, discards: bool) -> Result {
        let state = self.kernel.state;
        require(state.link == Link::StandAlone, "already configured")?;
        require(!(discards && state.is_primary), "a primary cannot discard")?;
        (self.kernel.peer, self.kernel.discards_next) = (Some(peer), discards);
        self.change(|state| state.link = Link::Waiting);
        Ok(())
    }

    /// Disconnects by force.
    pub(crate) fn disconnect(&mut self) {
        if self.kernel.state.link != Link::StandAlone {
            self.close(Link::StandAlone);
        }
    }

    /// Disconnects a standby without force. It outdates itself, so the primary needs no handler.
    pub(crate) fn disconnect_politely(&mut self, primary: &mut Self) -> Result {
        let is_steady = |drbd: &Self| {
            let state = drbd.kernel.state;
            state.link == Link::Connected && state.is_in_sync()
        };
        let is_pair = self.session() == primary.session() && primary.kernel.state.is_primary;
        require(is_pair && is_steady(self) && is_steady(primary), "no pair")?;
        primary.change(|state| (state.link, state.peer_disk) = (Link::Waiting, Disk::Outdated));
        primary.close(Link::Waiting);
        self.change(|state| (state.link, state.disk) = (Link::StandAlone, Disk::Outdated));
        self.close(Link::StandAlone);
        self.marks.push("a standby disconnects without force");
        Ok(())
    }

    /// Takes the primary role, as `drbd_set_role` does. A connected node needs its peer's consent.
    pub(crate) fn promote(&mut self, is_forced: bool, has_consent: bool) -> Result {
        let state = self.kernel.state;
        require(state.link != Link::Greeting, "in a transient state")?;
        require(has_consent || !state.is_connected(), "refused by the peer")?;
        let defect = |drbd: &Self, disk| {
            let edit = |state: &mut super::State| (state.is_primary, state.disk) = (true, disk);
            drbd.edited(edit).defect()
        };
        let (mut disk, mut is_overruled) = (state.disk, false);
        if defect(self, disk) == Some(Defect::NoCurrentDisk) {
            is_overruled = is_forced && state.has_disk();
            let is_fenced = disk == Disk::Consistent && self.permits.write;
            require(is_overruled || is_fenced, "need access to current data")?;
            disk = Disk::UpToDate;
        }
        match defect(self, disk) {
            Some(Defect::PeerNotFenced) if self.permits.write || is_forced => self.outdate_peer(),
            Some(_) => return Err("the peer is primary, or is not fenced"),
            None => {}
        }
        self.change(|state| (state.is_primary, state.disk) = (true, disk));
        self.kernel.discards_next = false;
        let is_alone = !state.is_connected() || state.peer_disk == Disk::Diskless;
        if is_overruled || (is_alone && self.store.generations.bitmap == 0) {
            self.begin_generation();
        }
        Ok(())
    }

    pub(crate) fn demote(&mut self) -> Result {
        require(self.kernel.requests.is_empty(), "the device is in use")?;
        require(self.kernel.state.link != Link::Greeting, "in a transient state")?;
        self.change(|state| state.is_primary = false);
        Ok(())
    }

    /// `resume-io`: completes the pending writes that the local disk has.
    pub(crate) fn resume(&mut self) {
        self.settle_generation();
        if !self.kernel.state.is_connected() {
            self.abandon_requests();
        }
        self.change(|state| (state.awaits_fence, state.awaits_data) = (false, false));
    }

    /// `new-current-uuid --clear-bitmap`: declares two new copies to be equal.
    pub(crate) fn initialize(&mut self) -> Result {
        let state = self.kernel.state;
        let is_new = state.has_disk() && self.store.generations.current == JUST_CREATED;
        require(is_new && state.link == Link::Connected, "not a new pair")?;
        self.begin_generation();
        self.send_identity(true);
        self.store.generations.bitmap = 0;
        self.change(|state| (state.disk, state.peer_disk) = (Disk::UpToDate, Disk::UpToDate));
        Ok(())
    }

    pub(crate) fn resize(&mut self) -> Result {
        let state = self.kernel.state;
        require(state.link == Link::Connected && state.has_disk(), "busy")?;
        self.send_size(true);
        Ok(())
    }

    pub(crate) fn verify(&mut self) -> Result {
        let state = self.kernel.state;
        require(state.link == Link::Connected && state.is_in_sync(), "busy")?;
        self.change(|state| state.link = Link::Verifying);
        self.send(Message::Verify(self.store.content.clone()));
        Ok(())
    }

    pub(crate) fn down(&mut self) -> Result {
        let state = self.kernel.state;
        let is_idle = state.link == Link::StandAlone && !state.is_primary;
        require(is_idle, "the model removes only an idle device")?;
        self.kernel = Kernel::default();
        Ok(())
    }
}
