//! Compares the leader's prediction for the loss of a machine with what then happens (M3).
//!
//! Just before the machine loses power, the leader says which services would keep a task, and
//! which projects survive the loss of any machine. Some time later, the containers of the other
//! machines must bear that out. A prediction that is too gloomy is not a violation.

use std::collections::BTreeSet;

use cluster_state::State;
use control::node_loss::what_if::{Managers, predict};
use types::{Service, ServiceId};
use wire::swarm::v1 as pb;

use crate::agent::engine::ContainerState;
use crate::script::params::SEC;
use crate::script::schedule::Act;
use crate::script::spec_text::LOGIN_LABEL;
use crate::world::{Event, World};

/// The time for an election, a failover, and a chain of services that wait for each other.
pub(crate) const RECOVERY_TIME: u64 = 40 * SEC;

/// The time after which DRBD has certainly noticed that its peer is off.
const LINK_TIMEOUT: u64 = 15 * SEC;

/// A service that must run after the loss, and the prediction that says so.
#[derive(Debug)]
pub(crate) struct Promise {
    service: ServiceId,
    claim: String,
}

impl World {
    /// Asks the leader about the loss of an agent's machine, and then turns that off for `us`.
    pub(crate) fn lose_machine(&mut self, at: usize, us: u64) {
        if let Some(leader) = self.leader() {
            let promises = self.ask_for_promises(leader, at);
            self.after(RECOVERY_TIME, Event::CheckPromises(promises));
        }
        self.stop_node(Act::RebootNode, at, us, false);
        self.after(LINK_TIMEOUT, Event::LinksTimeOut(at));
    }

    fn ask_for_promises(&mut self, leader: usize, lost: usize) -> Vec<Promise> {
        let state = self.head(leader);
        let now = self.clock(leader);
        let managers = Managers { members: self.log_members(leader), ..Managers::default() };
        let ask = |request: pb::WhatIfRequest| predict(&state, &managers, &request, now).ok();

        let running = self.running_services();
        let services = state.services().iter().map(|service| &**service);
        let serving: Vec<_> = services
            .filter(|service| !service.spec.mode.is_job() && running.contains(&service.id))
            .collect();
        let mut promises = Vec::new();

        let node_id = self.agents[lost].node.to_string();
        let answer = ask(pb::WhatIfRequest { node_id, ..pb::WhatIfRequest::default() });
        for impact in answer.into_iter().flat_map(|answer| answer.nodes) {
            for service in &serving {
                let name = &service.spec.annotations.name;
                let predicted = impact.services.iter().find(|one| one.name == *name);
                if predicted.is_some_and(|one| one.running_after == 0) {
                    self.mark("an outage is predicted");
                    continue;
                }

                let claim = format!("it would keep a task without a{lost} ({predicted:?})");
                promises.push(Promise { service: service.id, claim });
            }
        }

        let stacks: BTreeSet<_> = serving.iter().copied().filter_map(stack_of).collect();
        for stack in stacks {
            let request = pb::WhatIfRequest { stack: stack.to_owned(), ..Default::default() };
            let verdict = ask(request).and_then(|answer| answer.verdict);
            if !verdict.is_some_and(|verdict| verdict.obstacles.is_empty()) {
                continue;
            }

            for service in needed_by(&state, stack).filter(|id| running.contains(id)) {
                let claim = format!("{stack}, which needs it, would survive the loss of a{lost}");
                promises.push(Promise { service, claim });
            }
            self.mark("a project is said to survive");
        }
        promises
    }

    /// M3: every service that was promised to keep a task has a running container.
    pub(crate) fn check_promises(&mut self, promises: &[Promise]) {
        let running = self.running_services();
        let state = self.oracle.state().clone();

        for Promise { service, claim } in promises {
            if let Some(service) = state.services().get(*service)
                && !running.contains(&service.id)
            {
                let wanted = state.tasks().of_service(service.id).filter(|task| task.is_runnable());
                let reasons: Vec<_> = wanted.map(|task| task.status.err.to_string()).collect();
                let name = &service.spec.annotations.name;
                self.violate("M3", format!("{name} does not run {reasons:?}, but {claim}"));
            }
        }
    }

    /// The services of which any machine runs a container, whatever the managers believe.
    fn running_services(&self) -> BTreeSet<ServiceId> {
        self.agents
            .iter()
            .flat_map(|agent| agent.containers.values())
            .filter(|container| container.lifecycle == ContainerState::Running)
            .filter_map(|container| container.slot.as_ref().map(|(service, _)| *service))
            .collect()
    }
}

fn stack_of(service: &Service) -> Option<&str> {
    types::members::stack_of(&service.spec)
}

/// Returns the services of a project other than its jobs, and their login services.
fn needed_by<'a>(state: &'a State, stack: &'a str) -> impl Iterator<Item = ServiceId> + 'a {
    state
        .services()
        .iter()
        .filter(move |service| stack_of(service) == Some(stack) && !service.spec.mode.is_job())
        .flat_map(move |service| {
            let login = service.spec.annotations.labels.get(LOGIN_LABEL);
            let login = login.and_then(|name| state.services().by_name(name).next());
            [service].into_iter().chain(login).map(|needed| needed.id)
        })
}
