//! A simulated container engine. A container's behaviour depends on its image and on chance.

use task_lifecycle::{Attempt, Command, CommandOutcome, Ended, Failure, Input, Run, Started};
use types::task::ContainerStatus;
use types::{ServiceId, SlotKey, Task, TaskId};

use crate::agent::PendingCommand;
use crate::script::params::{MS, SEC};
use crate::show::short;
use crate::world::{AgentEvent, Event, World};

/// The state of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ContainerState {
    Prepared,
    Running,
    Exited(i32),
}

/// A container on a node.
#[derive(Debug, Clone)]
pub(crate) struct Container {
    pub(crate) lifecycle: ContainerState,
    pub(crate) slot: Option<(ServiceId, SlotKey)>,
    pub(crate) since: u64,
    /// How often the container has been started.
    pub(crate) runs: u64,
    image: String,
    is_job: bool,
}

fn image(task: &Task) -> String {
    let container = task.spec().container();
    container.map_or_else(String::new, |c| c.image.clone())
}

/// Whether the task has the image whose containers fail their health check.
fn is_sick(task: &Task) -> bool {
    image(task) == "sick"
}

fn name(command: &Command) -> &'static str {
    match command {
        Command::Prepare(_) => "prepare",
        Command::Start(_) => "start",
        Command::Wait => "wait",
        Command::Stop => "stop",
        Command::Kill => "kill",
        Command::Remove => "remove",
    }
}

impl World {
    /// Starts a command, and abandons the task's previous one.
    pub(crate) fn launch(&mut self, at: usize, task: TaskId, new: PendingCommand) {
        let had_effect = self.rng.chance(5_000);
        let (command, attempt) = (name(&new.command), new.attempt);
        self.note(("a", at), attempt.0, || format!("{command} {}", short(task)));
        if matches!(new.command, Command::Stop | Command::Kill) {
            self.check_stop(at, task);
        }
        let lag = self.command_time(at, task, &new.command);
        let old = self.agents[at].pending.remove(&task);
        if let Some(old) = old.filter(|_| had_effect) {
            self.execute(at, task, &old.command);
        }
        self.agents[at].pending.insert(task, new);
        if let Some(lag) = lag {
            self.agent_later(at, lag, AgentEvent::Done(task, attempt));
        }
    }

    /// How long a command takes; `None` if it never ends by itself.
    fn command_time(&mut self, at: usize, task: TaskId, command: &Command) -> Option<u64> {
        let image = match command {
            Command::Prepare(run) | Command::Start(run) => image(&run.task),
            _ => {
                let instance = self.agents[at].containers.get(&task);
                instance.map_or_else(String::new, |t| t.image.clone())
            }
        };
        let slow = image == "slow";
        let stubborn = image == "stubborn";
        let (low, high) = match command {
            Command::Prepare(_) if slow => (2 * SEC, 20 * SEC),
            Command::Prepare(_) => (10 * MS, 500 * MS),
            Command::Start(_) if slow => (SEC, 10 * SEC),
            Command::Start(_) if image == "sick" && !self.healed => (2 * SEC, 20 * SEC),
            Command::Start(_) => (10 * MS, 500 * MS),
            Command::Wait => (0, 5 * MS),
            // The container ignores the signal, and the engine kills it after the grace period.
            Command::Stop if stubborn && self.rng.chance(8_000) => (10 * SEC, 11 * SEC),
            Command::Stop if stubborn && !self.healed => return None,
            Command::Stop => (5 * MS, 2 * SEC),
            Command::Kill | Command::Remove => (5 * MS, 300 * MS),
        };
        Some(self.rng.between(low, high))
    }

    /// Completes a command.
    pub(crate) fn done(&mut self, at: usize, task: TaskId, attempt: Attempt) {
        let agent = &mut self.agents[at];
        let is_current = agent.pending.get(&task).is_some_and(|d| d.attempt == attempt);
        if !is_current {
            return;
        }
        let Some(pending) = agent.pending.remove(&task) else {
            return;
        };
        let outcome = if agent.engine_down_until > self.now {
            let text = "the container engine does not answer";
            Some(CommandOutcome::Failed(Failure::Retry(text.into())))
        } else {
            self.execute(at, task, &pending.command)
        };
        match outcome {
            Some(outcome) => self.feed_worker(at, Input::Done { task, attempt, outcome }),
            None => drop(self.agents[at].pending.insert(task, pending)),
        }
    }

    /// Applies a command to the engine. Returns `None` if it waits for the container to exit.
    pub(crate) fn execute(
        &mut self,
        at: usize,
        id: TaskId,
        command: &Command,
    ) -> Option<CommandOutcome> {
        let lifecycle = self.agents[at].containers.get(&id).map(|t| t.lifecycle);
        let lies = self.bug == Some(crate::bugs::Bug::LieAboutStop);
        let again = self.bug == Some(crate::bugs::Bug::StartAgain);
        let missing = || CommandOutcome::Failed(Failure::Missing("no such container".into()));
        let outcome = match (command, lifecycle) {
            (Command::Prepare(run), None) => {
                self.check_run(at, run);
                return Some(self.prepare(at, &run.task));
            }
            (Command::Prepare(_), _) => CommandOutcome::Prepared,
            (Command::Start(run), Some(ContainerState::Prepared)) => {
                if is_sick(&run.task) && !self.healed {
                    self.mark("container never healthy");
                    return Some(CommandOutcome::Failed(Failure::Fatal(
                        "it is not healthy".into(),
                    )));
                }
                let checked = self.check_start(at, &run.task);
                if let Err(why) = checked.and_then(|()| self.open_replicated_volume(at, &run.task))
                {
                    return Some(CommandOutcome::Failed(Failure::Retry(why)));
                }
                self.note_start_on_data(&run.task);
                self.start(at, id);
                started(id)
            }
            (Command::Start(_), Some(ContainerState::Running)) => started(id),
            (Command::Start(_), Some(ContainerState::Exited(_))) if again => {
                self.start(at, id);
                started(id)
            }
            (Command::Start(_) | Command::Wait, Some(ContainerState::Exited(code))) => {
                ended(id, code)
            }
            (Command::Start(_) | Command::Wait, None) => missing(),
            (Command::Wait, _) => return None,
            (Command::Stop | Command::Kill, None) => missing(),
            (Command::Stop | Command::Kill, Some(ContainerState::Running)) if lies => {
                CommandOutcome::Stopped
            }
            (Command::Remove, Some(ContainerState::Running)) if lies => CommandOutcome::Removed,
            (Command::Stop | Command::Kill, Some(_)) => {
                if let Some(instance) = self.agents[at].containers.get_mut(&id)
                    && instance.lifecycle == ContainerState::Running
                {
                    instance.lifecycle = ContainerState::Exited(143);
                }
                CommandOutcome::Stopped
            }
            (Command::Remove, _) => {
                self.agents[at].containers.remove(&id);
                CommandOutcome::Removed
            }
        };
        Some(outcome)
    }

    /// X1: a task is given its own secrets and configs, and no others.
    fn check_run(&mut self, at: usize, run: &Run) {
        let (mut secrets, mut configs) = (Vec::new(), Vec::new());
        if let Some(container) = run.task.spec().container() {
            secrets.extend(container.secrets.iter().map(|r| r.secret_id));
            configs.extend(container.configs.iter().map(|r| r.config_id));
        }
        self.mark_if(!secrets.is_empty(), "task with a secret prepared");
        self.mark_if(!configs.is_empty(), "task with a config prepared");
        let given_secrets = run.secrets.iter().map(|s| s.id);
        let given_configs = run.configs.iter().map(|c| c.id);
        if !given_secrets.eq(secrets) || !given_configs.eq(configs) {
            let text =
                format!("a{at} gives task {} other secrets or configs than its own", run.task.id);
            self.violate("X1", text);
        }
    }

    fn prepare(&mut self, at: usize, task: &Task) -> CommandOutcome {
        let image = image(task);
        let pulls = match image.as_str() {
            "missing" if !self.healed => {
                return CommandOutcome::Failed(Failure::Fatal("no such image".into()));
            }
            "flaky" => self.healed || self.rng.chance(5_000),
            _ => true,
        };
        if !pulls {
            return CommandOutcome::Failed(Failure::Retry("the registry does not answer".into()));
        }
        let instance = Container {
            lifecycle: ContainerState::Prepared,
            slot: task.service_id.map(|s| (s, SlotKey::of(task))),
            since: self.now,
            runs: 0,
            image,
            is_job: task.service_spec.mode.is_job(),
        };
        self.agents[at].containers.insert(task.id, instance);
        CommandOutcome::Prepared
    }

    fn start(&mut self, at: usize, id: TaskId) {
        let (now, trouble, healed) = (self.now, self.params.trouble, self.healed);
        let Some(instance) = self.agents[at].containers.get_mut(&id) else {
            return;
        };
        instance.lifecycle = ContainerState::Running;
        instance.since = now;
        instance.runs += 1;
        let (runs, is_job, image) = (instance.runs, instance.is_job, instance.image.clone());
        if runs > 1 {
            let text = format!("a{at} runs task {id} a second time");
            return self.violate("O1", text);
        }
        let fails = !healed && self.rng.chance(trouble);
        let (code, low, high) = match image.as_str() {
            _ if is_job => (i32::from(fails), 0, 8 * SEC),
            "crash" if !healed => (1, 0, 3 * SEC),
            "oneshot" if !healed => (0, 0, 5 * SEC),
            _ if fails => (1, 0, 60 * SEC),
            _ => return,
        };
        let lag = self.rng.between(low, high);
        self.after(lag, Event::Exit(at, id, runs, code));
    }

    /// Handles a container's exit.
    pub(crate) fn exit(&mut self, at: usize, id: TaskId, run: u64, code: i32) {
        let containers = &mut self.agents[at].containers;
        let Some(instance) = containers.get_mut(&id).filter(|t| t.runs == run) else {
            return;
        };
        if instance.lifecycle == ContainerState::Running {
            instance.lifecycle = ContainerState::Exited(code);
            self.note(("a", at), 21, || format!("{} exits with {code}", short(id)));
            self.wait_ends(at, id);
        }
    }

    /// Completes the pending `Wait` for a container.
    fn wait_ends(&mut self, at: usize, id: TaskId) {
        let pending = self.agents[at].pending.get(&id);
        let Some(pending) = pending.filter(|d| matches!(d.command, Command::Wait)) else {
            return;
        };
        let attempt = pending.attempt;
        let lag = self.rng.under(20 * MS);
        self.agent_later(at, lag, AgentEvent::Done(id, attempt));
    }

    /// Kills all containers of a node, and makes its engine unavailable for `down`.
    pub(crate) fn engine_restarts(&mut self, at: usize, down: u64) {
        let agent = &mut self.agents[at];
        agent.engine_down_until = self.now + down;
        let mut ended = Vec::new();
        for (id, instance) in &mut agent.containers {
            if instance.lifecycle == ContainerState::Running {
                instance.lifecycle = ContainerState::Exited(137);
                ended.push(*id);
            }
        }
        self.note(("a", at), 22, || "its engine restarts".into());
        self.mark("engine restart");
        for id in ended {
            self.wait_ends(at, id);
        }
    }
}

fn container(id: TaskId, exit_code: i32) -> ContainerStatus {
    ContainerStatus { container_id: format!("c-{id}"), pid: 1, exit_code }
}

fn started(id: TaskId) -> CommandOutcome {
    CommandOutcome::Started(Started {
        container: container(id, 0),
        ports: Vec::new(),
        has_proof: false,
    })
}

fn ended(id: TaskId, code: i32) -> CommandOutcome {
    CommandOutcome::Ended(Ended {
        success: code == 0,
        reason: format!("task: non-zero exit ({code})"),
        container: container(id, code),
    })
}
