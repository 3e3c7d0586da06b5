//! A cluster in memory, and the directory of a project.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use access::Principal;
use cluster_state::{Action as Write, Commit, Resume, State};
use compose::FileKind;
use control::ControlError;
use control::service::ServiceUpdate;
use control_base::release_record::active;
use leadership::Pipeline;
use releases::Caller;
use test_cluster::{Behaviour, Leader, TestCluster, cluster_object, ready_node};
use test_state::node_id;
use types::container::MountKind;
use types::node::{NodeDescription, Platform};
use types::{Capability, ClusterId, Inventory, TaskId, TaskState, Timestamp};
use wire::api::ServiceSpec;
use wire::swarm::v1 as pb;
use wire::swarm::v1::proposed_change::Change;

use crate::{Created, File, Method, Plan};

pub(super) type Outcome<T = ()> = Result<T, ControlError>;

pub(super) struct AllStages(Pipeline);

impl Leader for AllStages {
    const ROUNDS_MAX: usize = 5_000;

    fn round(cluster: &mut TestCluster<Self>) -> Option<Timestamp> {
        cluster.leader.0.begin();
        while cluster.leader.0.advance().is_some() {
            let plan = cluster.leader.0.plan(cluster.now, &mut cluster.entropy);
            cluster.apply(plan.steps);
        }
        cluster.run_agents();
        cluster.leader.0.timer()
    }

    fn observe(&mut self, _: &State, commit: &Arc<Commit>, after: &State, now: Timestamp) {
        self.0.catch_up(after.clone(), Resume::Commits(vec![commit.clone()]), now);
    }
}

/// It begins with the node `n1`. Tasks of the image `broken` crash, those of `job:1` and `job:2`
/// complete, and all others run.
pub(super) struct World {
    pub cluster: TestCluster<AllStages>,
    /// The answers that the cluster state does not give, such as those of registries and nodes.
    pub facts: BTreeMap<String, String>,
    /// The environment of the commands.
    pub variables: BTreeMap<String, String>,
    /// The secrets and configs, by ID.
    pub files: BTreeMap<String, File>,
    /// The content of each archive. Its position is in the name of its ticket.
    pub archives: RefCell<Vec<Vec<u8>>>,
    /// A plan that has been made, but not executed.
    pub held: Option<Plan>,
    root: tempfile::TempDir,
}

impl World {
    pub(super) fn new() -> Self {
        let leader = |state: &State, now| {
            AllStages(Pipeline::new(Arc::new(releases::stages), state.clone(), now))
        };
        let mut cluster = TestCluster::new(1, Timestamp::from_secs(1 << 30), leader);
        cluster.agents.reports_errors = true;
        cluster.agents.timing.run = Duration::from_secs(1);
        cluster.agents.set_behaviour("broken", Behaviour::Crashes);
        cluster.agents.set_behaviour("job:1", Behaviour::Completes);
        cluster.agents.set_behaviour("job:2", Behaviour::Completes);
        cluster.act(Write::Create(cluster_object(ClusterId::MIN).into())).unwrap();

        let mut world = Self {
            cluster,
            facts: BTreeMap::new(),
            variables: BTreeMap::new(),
            files: BTreeMap::new(),
            archives: RefCell::default(),
            held: None,
            root: tempfile::tempdir().unwrap(),
        };
        std::fs::create_dir(world.dir()).unwrap();
        world.add_node("x86_64");
        world
    }

    pub(super) fn dir(&self) -> PathBuf {
        self.root.path().join("shop")
    }

    pub(super) fn state(&self) -> &State {
        &self.cluster.state
    }

    pub(super) fn add_node(&mut self, architecture: &str) {
        let number = self.state().nodes().iter().count() as u128 + 1;
        let mut description = NodeDescription {
            hostname: format!("n{number}"),
            platform: Platform { os: "linux".to_owned(), architecture: architecture.to_owned() },
            ..NodeDescription::default()
        };
        description.engine.plugins.extend([
            Capability::OverlayNetworks,
            Capability::Encryption,
            Capability::PortScopes,
            Capability::Routes,
            Capability::StoredImages,
            Capability::OneOffCommands,
            Capability::SeededVolumes,
            Capability::StoredContent,
            Capability::HostPaths,
            Capability::HostPortsOnLocalhost,
        ]);
        let engine = run_options::EngineFacts { runtimes: Vec::new(), cdi_devices: None };
        run_options::Offer::default().describe(engine, &mut description);
        self.cluster.act(Write::Create(ready_node(node_id(number), description).into())).unwrap();

        let mut sample = test_state::World::with_nodes(number);
        sample.edit_inventory(number, |_| {});
        let inventory = Inventory::clone(sample.state.inventories().get(node_id(number)).unwrap());
        self.cluster.act(Write::Create(inventory.into())).unwrap();
    }

    /// Does with a plan what the crate `deploy` does, and waits until the cluster has settled.
    pub(super) fn execute(&mut self, plan: &Plan) -> Outcome {
        let created = self.create_resources(plan)?;
        if let Some(job) = &plan.job {
            plan.removed.iter().try_for_each(|name| self.remove_service(name))?;
            self.put_service(created.bind(job))?;
        }

        match plan.method {
            Method::Release => self.start_release(plan, &created)?,
            Method::OneByOne => self.send_one_by_one(plan, &created)?,
            Method::Nothing => {}
        }
        self.settle(&plan.stack.name);
        Ok(())
    }

    pub(super) fn create_resources(&mut self, plan: &Plan) -> Outcome<Created> {
        let mut created = Created::default();
        for unused in &plan.replaced_networks {
            self.cluster.write(|draft, _| control::network::remove(draft, &unused.id, ""))?;
        }
        for network in &plan.new_networks {
            let spec = types::NetworkSpec::try_from(network.spec.clone()).unwrap();
            let new =
                self.cluster.write(|draft, ids| control::network::create(draft, spec, ids))?;
            created.networks.insert(network.name.clone(), new.id.to_string());
        }
        for file in plan.files.iter().filter(|file| file.stored.is_none()) {
            created.files.insert((file.kind, file.name.clone()), self.create_file(file)?);
        }
        Ok(created)
    }

    pub(super) fn create_file(&mut self, file: &File) -> Outcome<String> {
        let id =
            self.cluster.write(|draft, ids| match file.change() {
                Change::Secret(spec) => control::secret::create(draft, spec.into(), ids)
                    .map(|secret| secret.id.to_string()),
                Change::Config(spec) => control::config::create(draft, spec.into(), ids)
                    .map(|config| config.id.to_string()),
                _ => unreachable!("a file is a secret or a config"),
            })?;

        self.files.insert(id.clone(), file.clone());
        Ok(id)
    }

    pub(super) fn file_id(&self, kind: FileKind, name: &str) -> Option<&String> {
        let found = self.files.iter().find(|(_, file)| file.kind == kind && file.name == name);
        found.map(|(id, _)| id)
    }

    fn start_release(&mut self, plan: &Plan, created: &Created) -> Outcome {
        let policy = pb::ReleasePolicy {
            rolls_back: plan.options.rolls_back,
            waits_for_health: true,
            crash_loop_grace_secs: 0,
        };
        let request = pb::StartReleaseRequest { policy: Some(policy), ..plan.release(created) };
        self.cluster.write(|draft, ids| releases::start(draft, &request, &admin(), ids)).map(drop)
    }

    fn send_one_by_one(&mut self, plan: &Plan, created: &Created) -> Outcome {
        let replaced = plan.steps.iter().filter(|step| step.replaced.is_some());
        for name in plan.removed.iter().chain(replaced.map(|step| &step.name)) {
            self.remove_service(name)?;
        }

        for index in plan.waves(true).into_iter().flat_map(|wave| wave.send) {
            if plan.steps[index].is_sent() {
                self.put_service(created.bind(&plan.steps[index].spec))?;
            }
        }
        Ok(())
    }

    /// Creates or updates a service outside of a release.
    pub(super) fn put_service(&mut self, spec: ServiceSpec) -> Outcome {
        let spec = control::service::spec(Some(spec))?;
        let now = self.cluster.now;
        let old = self.cluster.service(&spec.annotations.name).ok().cloned();

        let written = self.cluster.write(|draft, ids| match old {
            Some(old) => control::service::update(draft, ServiceUpdate::to(&old, spec), now),
            None => control::service::create(draft, spec, now, ids),
        });
        written.map(drop)
    }

    pub(super) fn remove_service(&mut self, name: &str) -> Outcome {
        let id = self.cluster.service(name).unwrap().id.to_string();
        self.cluster.write(|draft, _| control::service::remove(draft, &id))
    }

    pub(super) fn roll_back(&mut self, stack: &str) -> Outcome {
        let request = pb::RollbackReleaseRequest {
            stack: stack.to_owned(),
            accepts_harms: true,
            ..pb::RollbackReleaseRequest::default()
        };
        self.cluster.write(|draft, ids| releases::roll_back(draft, &request, &admin(), ids))?;
        self.settle(stack);
        Ok(())
    }

    /// Runs the cluster until the release of a stack has ended, for at most ten minutes.
    pub(super) fn settle(&mut self, stack: &str) {
        for _ in 0..30 {
            self.cluster.run(Duration::from_secs(20)).unwrap();
            self.report_volumes();
            if active(self.state(), stack).is_none() {
                break;
            }
        }
        self.cluster.settle().unwrap();
    }

    /// Lets each node report the volumes that its tasks have created.
    fn report_volumes(&mut self) {
        let state = self.state().clone();
        for known in state.inventories().iter() {
            let mut inventory = Inventory::clone(known);
            let tasks = state.tasks().on_node(known.id);

            for task in tasks.filter(|task| task.status.state >= TaskState::Running) {
                let mounts = task.service_spec.task.container().into_iter().flat_map(|c| &c.mounts);
                let named = mounts.filter(|m| m.kind == MountKind::Volume && !m.source.is_empty());
                let slot = task.slot.to_string();
                inventory.local.extend(named.map(|m| m.source.replace("{{.Task.Slot}}", &slot)));
            }
            if inventory.local != known.local {
                self.cluster.update(inventory).unwrap();
            }
        }
    }

    pub(super) fn task_ids(&self) -> BTreeSet<TaskId> {
        self.state().tasks().iter().map(|task| task.id).collect()
    }

    /// Returns the services that have other tasks than the `earlier` ones.
    pub(super) fn with_new_tasks(&self, earlier: &BTreeSet<TaskId>) -> BTreeSet<String> {
        let new = self.state().tasks().iter().filter(|task| !earlier.contains(&task.id));
        new.map(|task| task.service_spec.annotations.name.clone()).collect()
    }
}

fn admin() -> Caller {
    Caller { name: "ann".to_owned(), principal: Principal::Unrestricted }
}
