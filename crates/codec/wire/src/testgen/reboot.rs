//! Random reboot queues.

use types::reboot::{Finished, NodeReboot, Options, Reboots, Report, Run, Step, Turn, Window};
use types::{NodeId, ServiceId};

use super::Gen;

impl Gen {
    /// Returns the part of a node that concerns reboots.
    pub fn node_reboot(&mut self) -> NodeReboot {
        NodeReboot {
            report: Report {
                boot_id: self.text(),
                is_required: self.flip(),
                is_installing: self.flip(),
                has_automatic_reboot: self.flip(),
                error: self.text(),
                kernel_without_drbd: self.text(),
            },
            required_since: self.timestamp(),
            is_still_required: self.flip(),
            maintenance: self.maybe(|g| g.pick(&Step::ALL)),
        }
    }

    /// Returns a window and a queue.
    pub fn reboots(&mut self) -> Reboots {
        let window = self.maybe(|g| Window {
            schedule: g.text(),
            allows_downtime: g.flip(),
            used_until: g.timestamp(),
        });
        Reboots { window, run: self.maybe(Self::reboot_run) }
    }

    fn reboot_run(&mut self) -> Run {
        let missing = self.list(|g| (ServiceId::random(g.entropy()), g.number()));
        Run {
            started_at: self.timestamp(),
            options: Options {
                only_if_needed: self.flip(),
                allows_downtime: self.flip(),
                allows_locked: self.flip(),
                ignores_members: self.flip(),
            },
            window_ends_at: self.timestamp(),
            patch_lease: self.timestamp(),
            recoveries: self.number(),
            finished: self.list(|g| Finished {
                node: NodeId::random(g.entropy()),
                skipped: g.text(),
                is_rebooted: g.flip(),
            }),
            turn: self.maybe(|g| Turn {
                node: NodeId::random(g.entropy()),
                step: g.pick(&Step::ALL),
                since: g.timestamp(),
                boot_id: g.text(),
                obstacle: g.text(),
                is_stalled: g.flip(),
            }),
            queue: self.list(|g| NodeId::random(g.entropy())),
            missing_at_start: missing.into_iter().collect(),
            affected: self.list(|g| ServiceId::random(g.entropy())).into_iter().collect(),
        }
    }
}
