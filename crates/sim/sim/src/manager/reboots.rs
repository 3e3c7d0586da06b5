//! Drives the reboot queue as the manager's shell does, and reboots the machines that it orders to.

use cluster_state::{Action, Draft, State};
use control::{Member, crud};
use types::reboot::Report;
use types::{Node, NodeState};
use wire::swarm::v1::{RebootOptions, RebootRequest};

use crate::bugs::Bug;
use crate::manager::host::Waiter;
use crate::script::params::SEC;
use crate::script::schedule::Act;
use crate::world::World;

impl World {
    /// Queues all nodes.
    pub(crate) fn reboot_all(&mut self, at: usize) {
        let members = self.log_members(at);
        let options = RebootOptions {
            allows_downtime: true,
            allows_locked: true,
            ..RebootOptions::default()
        };
        let request =
            RebootRequest { all: true, options: Some(options), ..RebootRequest::default() };
        self.edit(at, |draft| reboots::start(draft, &request, &members));
    }

    /// Runs one pass of the controller, and of the nodes that are connected to this manager.
    pub(crate) fn drive_reboots(&mut self, at: usize) {
        let leader = self.process(at).filter(|process| process.leadership.is_some());
        let busy = leader.filter(|process| !reboots::is_idle(&process.state));
        let Some(committed) = busy.map(|process| State::clone(&process.state)) else {
            return;
        };

        let members = self.log_members(at);
        let connected: Vec<usize> = (0..self.agents.len())
            .filter(|agent| {
                let link = self.agents[*agent].link.as_ref();
                link.is_some_and(|link| link.manager == at && link.session.is_some())
            })
            .collect();
        self.advance_reboots(at, &connected, &members);
        if reboots::must_transfer_leadership(&committed, &members) {
            self.transfer(at);
        }

        for agent in connected {
            if reboots::order(&committed, self.agents[agent].node).boot_id == self.boot_id(agent) {
                self.agents[agent].ordered_reboots += 1;
                self.mark("node rebooted in its turn");
                let downtime = self.rng.between(2 * SEC, 20 * SEC);
                self.stop_node(Act::RebootNode, agent, downtime, false);
            }
        }
    }

    fn boot_id(&self, agent: usize) -> String {
        self.agents[agent].ordered_reboots.to_string()
    }

    fn advance_reboots(&mut self, at: usize, connected: &[usize], members: &[Member]) {
        let Some(mut draft) = self.draft(at) else {
            return;
        };
        for agent in connected {
            let node = self.agents[*agent].node;
            let report = Report { boot_id: self.boot_id(*agent), ..Report::default() };
            if reboots::is_news(draft.state(), node, &report) {
                let _repeated_if_refused = reboots::report(&mut draft, node, &report);
            }
        }

        // The operator gives up on the queue when the faults end, so that the cluster can converge.
        if self.healed {
            let _repeated_if_refused = reboots::cancel(&mut draft);
        }
        let is_done = if self.bug == Some(Bug::RebootBlindly) {
            advance_blindly(&mut draft, members).is_some()
        } else {
            reboots::advance(&mut draft, members).is_ok()
        };
        if is_done && !draft.is_empty() {
            self.accept(at, draft, Waiter::Pipeline);
            self.wake_pipeline(at, 0);
        }
    }
}

/// Decides as if every node were up, and applies that decision to the real state.
fn advance_blindly(draft: &mut Draft, members: &[Member]) -> Option<()> {
    let real = draft.state().clone();
    let mut imagined = draft.clone();
    for node in real.nodes().iter() {
        let mut node = Node::clone(node);
        node.status.state = NodeState::Ready;
        crud::run(&mut imagined, Action::Update(node.into())).ok()?;
    }
    reboots::advance(&mut imagined, members).ok()?;

    for node in real.nodes().iter() {
        let reboot = imagined.state().nodes().get(node.id)?.reboot.clone();
        if reboot != node.reboot {
            crud::run(draft, Action::Update(Node { reboot, ..Node::clone(node) }.into())).ok()?;
        }
    }
    let mut cluster = types::Cluster::clone(real.cluster()?);
    cluster.reboots = imagined.state().cluster()?.reboots.clone();
    crud::run(draft, Action::Update(cluster.into())).ok()
}
