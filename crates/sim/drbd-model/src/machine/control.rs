//! Runs the steps that change the state of DRBD.

use types::replication::GroupPhase;
use volume_replication_lifecycle::Control;

use super::replica::RETRY_TICKS;
use super::{Engine, Peer, Replica, Shared};
use crate::Bug;
use crate::drbd::{Disk, Result, State};

impl Replica {
    pub(super) fn run_control(
        &mut self,
        step: Control,
        engine: &mut Engine,
        peer: &Peer,
        shared: &mut Shared,
    ) {
        let is_frozen = self.drbd.state().is_some_and(State::is_frozen);
        if step == Control::KillUsers && is_frozen && shared.bug == Some(Bug::UnfreezeFirst) {
            self.drbd.resume();
            self.acknowledge_writes(engine, peer, shared);
        }
        // DRBD waits without a timeout for a standby that has just failed.
        let is_connected = self.drbd.state().is_some_and(|state| state.device().is_connected());
        if step == Control::Resize && self.write_bytes > 0 && is_connected && !peer.consents {
            self.is_hung = true;
            shared.marks.push("a growth hangs");
            return;
        }

        if step == Control::Attach && shared.bug != Some(Bug::TrustBitmap) {
            self.distrust_metadata();
        }

        let result = self.control(step, engine, peer);
        shared.note(self.node, || format!("{step:?}: {result:?}"));
        match result {
            Ok(()) => self.daemon.error.clear(),
            Err(error) => {
                error.clone_into(&mut self.daemon.error);
                self.daemon.control_pause = RETRY_TICKS;
            }
        }
        if step == Control::Unfreeze {
            shared.marks.push("a frozen primary steps down");
        }
    }

    fn distrust_metadata(&mut self) {
        let is_attached = self.drbd.state().is_some_and(|state| state.disk != Disk::Diskless);
        if let Some(spec) = &self.spec
            && spec.phase != GroupPhase::Creating
            && !is_attached
            && !self.drbd.is_broken
        {
            self.drbd.store.distrust(spec.primary == self.node);
        }
    }

    fn control(&mut self, step: Control, engine: &mut Engine, peer: &Peer) -> Result {
        let (drbd, daemon) = (&mut self.drbd, &mut self.daemon);
        match step {
            Control::Attach if self.is_index_taken => return Err("the device number is taken"),
            Control::Attach => drbd.attach()?,
            Control::Connect { discards_changes } => {
                let peer = self.spec.as_ref().and_then(|spec| spec.peer_of(self.node));
                drbd.connect(peer.ok_or("there is no peer")?, discards_changes)?;
                daemon.term.connects += 1;
                daemon.connect_pause = RETRY_TICKS;
            }
            Control::Disconnect => drbd.disconnect(),
            Control::PermitWrites => drbd.permits.write = true,
            Control::RevokeResync => drbd.permits.resync = false,
            Control::Initialize => drbd.initialize()?,
            Control::Promote { is_forced } => {
                drbd.promote(is_forced, peer.consents)?;
                daemon.term.are_users_killed = false;
            }
            Control::KillUsers => {
                engine.kill_users(self.id);
                daemon.term.are_users_killed = true;
            }
            Control::Unfreeze => {
                drbd.detach();
                drbd.resume();
            }
            Control::Demote if self.is_mounted => return Err("the device is in use"),
            Control::Demote => drbd.demote()?,
            Control::Resize => drbd.resize()?,
            Control::Verify => {
                drbd.verify()?;
                daemon.term.is_verify_started = true;
            }
            Control::Down => drbd.down()?,
        }
        Ok(())
    }
}
