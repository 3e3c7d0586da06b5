//! Random histories of admins' and deployers' actions, checked against a separate model.
//!
//! The model remembers who really wrote each image and file, and which hosts and ports each stack
//! has lost. The cluster state records neither.

use std::collections::BTreeMap;

use types::container::{ConfigReference, ConfigTarget, FileTarget};
use types::{ConfigSpec, Entropy};

use super::*;

const SEEDS: u64 = 100;
const STEPS: usize = 150;

const STACKS: [&str; 2] = ["shop", "blog"];
const SERVICES: [&str; 4] = ["shop_a", "shop_b", "blog_a", "monitor"];
const IMAGES: [&str; 4] = ["shop-a:latest", "shop-a:next", "shop-b:latest", "blog-a:latest"];
const FILES: [&str; 3] = ["shop_f", "blog_f", "root_f"];
const HOSTS: [&str; 2] = ["x.a.test", "y.a.test"];
const GRANTS: [&str; 3] = ["x.a.test", "y.a.test", "*.a.test"];
const PORT: u32 = 8080;
const PRIVILEGED: &str = "swarmd.run.privileged";

/// A missing rule, which shows that the properties can fail.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// The updates of admins are not checked.
    TrustAdmins,
    /// Withdrawing a host changes only the grant.
    KeepRoutes,
}

struct History {
    world: World,
    random: SeededEntropy,
    bug: Option<Bug>,
    /// The stack whose deployer wrote each image reference, secret ID and config ID.
    authors: BTreeMap<String, &'static str>,
    /// Each host or port that a stack was granted and no longer is.
    lost: BTreeSet<(&'static str, String)>,
    /// The accepted actions.
    log: Vec<String>,
}

/// Returns the stack that an object's name begins with.
fn stack_of(name: &str) -> Option<&'static str> {
    STACKS.into_iter().find(|stack| name.starts_with(stack))
}

fn annotations(name: &str) -> Annotations {
    stack_of(name).map_or_else(|| Annotations::named(name), |stack| labeled(name, stack))
}

/// Returns the hosts and ports of a spec.
fn endpoints(spec: &ServiceSpec) -> BTreeSet<String> {
    let ports = spec.endpoint.iter().flat_map(|e| &e.ports);
    let hosts = spec.options.routes.values().map(|r| r.host.clone());
    hosts.chain(ports.map(|p| p.published_port.to_string())).collect()
}

impl History {
    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[usize::try_from(self.random.below(all.len() as u64)).unwrap()]
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.random.below(count) == 0
    }

    /// Chooses who acts on an object: mostly an admin or its own deployer. `None` is an admin.
    fn actor(&mut self, name: &str) -> (Option<&'static str>, Principal) {
        let (own, any) = (stack_of(name), Some(self.pick(&STACKS)));
        let stack = self.pick(&[None, None, None, own, own, any]);
        (stack, stack.map_or(ADMIN, deployer))
    }

    fn step(&mut self) {
        let done = match self.random.below(16) {
            0..=2 => self.push(),
            3 => self.remove_image(),
            4..=5 => self.replace_file(),
            6..=10 => self.deploy(),
            11..=13 => self.change_service(),
            _ => self.change_grant(),
        };
        self.log.extend(done);
    }

    fn push(&mut self) -> Option<String> {
        let name = self.pick(&IMAGES);
        let (author, who) = self.actor(name);
        let content = u8::try_from(self.log.len()).unwrap();
        let reference = self.world.push(&who, name, content).ok()?;
        self.authors.extend(author.map(|stack| (reference, stack)));
        Some(format!("push {name} as {author:?}"))
    }

    fn remove_image(&mut self) -> Option<String> {
        let (name, force) = (self.pick(&IMAGES).to_owned(), true);
        let (author, who) = self.actor(&name);
        let request = pb::RemoveImageRequest { name, force };
        self.world.edit(&who, |d, _| image::remove(d, &request)).ok()?;
        Some(format!("remove-image {} as {author:?}", request.name))
    }

    fn replace_file(&mut self) -> Option<String> {
        let (name, is_secret) = (self.pick(&FILES), self.one_in(2));
        let (author, who) = self.actor(name);
        let annotations = annotations(name);
        let created = self.world.edit(&who, |d, e| {
            let state = d.state().clone();
            if is_secret {
                for old in state.secrets().by_name(name) {
                    secret::remove(d, &old.id.to_string())?;
                }
                let spec =
                    SecretSpec { annotations, data: SecretBytes::new(*b"s"), ..<_>::default() };
                return Ok(secret::create(d, spec, e)?.id.to_string());
            }
            for old in state.configs().by_name(name) {
                config::remove(d, &old.id.to_string())?;
            }
            let spec = ConfigSpec { annotations, data: [1].into(), templating: None };
            Ok(config::create(d, spec, e)?.id.to_string())
        });
        let id = created.ok()?;
        self.authors.extend(author.map(|stack| (id, stack)));
        Some(format!("replace-file {name} (secret: {is_secret}) as {author:?}"))
    }

    /// Returns a spec whose names are resolved as a client resolves them.
    fn spec(&mut self, name: &str) -> ServiceSpec {
        let (state, mut spec) = (self.world.state.clone(), plain(name));
        spec.annotations = annotations(name);
        if let Some(stored) = control_base::lookup::image_named(&state, self.pick(&IMAGES))
            .filter(|_| !self.one_in(3))
        {
            container_mut(&mut spec).image = stored.reference();
        }
        if let Some(secret) = state.secrets().by_name(self.pick(&FILES)).find(|_| self.one_in(3)) {
            container_mut(&mut spec).secrets.push(SecretReference {
                secret_id: secret.id,
                secret_name: secret.name().to_owned(),
                file: Some(FileTarget::named("secret")),
            });
        }
        if let Some(config) = state.configs().by_name(self.pick(&FILES)).find(|_| self.one_in(3)) {
            container_mut(&mut spec).configs.push(ConfigReference {
                config_id: config.id,
                config_name: config.name().to_owned(),
                target: ConfigTarget::File(FileTarget::named("config")),
            });
        }
        if self.one_in(3) {
            label(&mut spec, PRIVILEGED, "true");
        }
        if self.one_in(2) {
            route(&mut spec, &format!("{}/{name}", self.pick(&HOSTS)));
        }
        if self.one_in(5) {
            publish(&mut spec, PORT);
        }
        spec
    }

    fn deploy(&mut self) -> Option<String> {
        let name = self.pick(&SERVICES);
        let ((author, who), spec) = (self.actor(name), self.spec(name));
        let exists = self.world.state.services().by_name(name).next().is_some();
        let deployed = if !exists {
            self.world.create(&who, spec)
        } else if who == ADMIN && self.bug == Some(Bug::TrustAdmins) {
            let mut service = Service::clone(&self.world.service(name));
            orchestrator::revise(&mut service, spec, Timestamp::ZERO);
            self.world.store(Action::Update(service.into()));
            Ok(self.world.service(name))
        } else {
            self.world.update(&who, name, |old| *old = spec)
        };
        let spec = deployed.ok()?.spec.clone();
        // An admin may give a stack's service what the stack is not granted.
        if let (None, Some(stack)) = (author, stack_of(name)) {
            endpoints(&spec).into_iter().for_each(|given| _ = self.lost.remove(&(stack, given)));
        }
        let container = spec.task.container()?;
        let parts = (&container.image, &container.labels, endpoints(&spec));
        Some(format!("deploy {name} as {author:?}: {parts:?}"))
    }

    fn change_service(&mut self) -> Option<String> {
        let name = self.pick(&SERVICES);
        let (author, who) = self.actor(name);
        let id = self.world.state.services().by_name(name).next()?.id.to_string();
        let action = self.pick(&["scale", "roll-back", "fail", "privilege", "remove"]);
        let replicas = self.random.below(4);
        let result = match action {
            "scale" => self.world.update(&who, name, |s| scale(s, replicas)).map(drop),
            "roll-back" => self.world.roll_back(&who, name).map(drop),
            "privilege" => {
                self.world.update(&who, name, |s| label(s, PRIVILEGED, "true")).map(drop)
            }
            "remove" => self.world.edit(&who, |d, _| service::remove(d, &id)),
            _ => {
                self.world.fail_update(name);
                Ok(())
            }
        };
        result.ok().map(|()| format!("{action} {name} as {author:?}"))
    }

    fn granted(&self, stack: &str) -> BTreeSet<String> {
        let stack = self.world.state.stack(stack).unwrap();
        let has = |host: &&str| stack.hosts.contains(*host) || stack.hosts.contains("*.a.test");
        let hosts = HOSTS.into_iter().filter(has).map(str::to_owned);
        hosts.chain(stack.ports.iter().map(u32::to_string)).collect()
    }

    fn change_grant(&mut self) -> Option<String> {
        let (stack, host) = (self.pick(&STACKS), self.pick(&GRANTS));
        let action = self.pick(&["host", "host", "host-rm", "host-rm", "port", "port-rm", "adopt"]);
        let before = self.granted(stack);
        if action == "host-rm" && self.bug == Some(Bug::KeepRoutes) {
            let mut record = Stack::clone(self.world.state.stack(stack)?);
            record.hosts.remove(host);
            self.world.store(Action::Update(record.into()));
        }
        let edit = |request: &mut pb::GrantRequest| match action {
            "host" => request.add_hosts.push(host.into()),
            "host-rm" => request.remove_hosts.push(host.into()),
            "port" => request.add_ports.push(PORT),
            "port-rm" => request.remove_ports.push(PORT),
            _ => request.adopt = true,
        };
        let warnings = self.world.grant(stack, edit).ok()?;
        let after = self.granted(stack);
        self.lost.extend(before.into_iter().map(|had| (stack, had)));
        after.into_iter().for_each(|has| _ = self.lost.remove(&(stack, has)));
        Some(format!("{action} {host} for {stack}: {warnings}"))
    }

    /// Checks that a spec gives a deployer's content only the rights of that deployer.
    fn check_content(&self, spec: &ServiceSpec) -> std::result::Result<(), String> {
        let container = spec.task.container().unwrap();
        let secrets = container.secrets.iter().map(|s| (s.secret_id.to_string(), &s.secret_name));
        let configs = container.configs.iter().map(|c| (c.config_id.to_string(), &c.config_name));
        let (ids, files): (Vec<_>, Vec<_>) = secrets.chain(configs).unzip();
        for content in ids.iter().chain([&container.image]) {
            let Some(author) = self.authors.get(content) else {
                continue;
            };
            let reads_others = files.iter().any(|name| stack_of(name) != Some(author));
            if container.labels.contains_key(PRIVILEGED) || reads_others {
                return Err(format!("{content} of {author} has more than its rights"));
            }
        }
        Ok(())
    }

    fn check(&self) -> std::result::Result<(), String> {
        let state = &self.world.state;
        for service in state.services().iter() {
            // New tasks get the current revision, or the previous one in a canary or a rollback.
            for version in service.previous_spec_version.into_iter().chain([service.spec_version]) {
                self.check_content(&state.revision(service.id, version).unwrap().spec)?;
            }
            let mut used = endpoints(&service.spec).into_iter();
            if let Some(stack) = stack_of(service.name())
                && let Some(lost) = used.find(|one| self.lost.contains(&(stack, one.clone())))
            {
                return Err(format!("{} serves {lost}, which it has lost", service.name()));
            }
        }
        Ok(())
    }
}

/// Returns the accepted actions of a history, or how it breaks a property.
fn run(seed: u64, bug: Option<Bug>) -> std::result::Result<Vec<String>, String> {
    let mut history = History {
        world: World::new(),
        random: SeededEntropy::new(seed),
        bug,
        authors: BTreeMap::new(),
        lost: BTreeSet::new(),
        log: Vec::new(),
    };
    for _ in 0..STEPS {
        history.step();
        let report = |why| format!("seed {seed}: {why}, after:\n{}", history.log.join("\n"));
        history.check().map_err(report)?;
    }
    Ok(history.log)
}

#[test]
fn the_histories_find_the_planted_faults() {
    for (bug, words) in
        [(Bug::TrustAdmins, "has more than its rights"), (Bug::KeepRoutes, "which it has lost")]
    {
        let mut failures = (0..SEEDS).filter_map(|seed| run(seed, Some(bug)).err());
        assert!(failures.any(|why| why.contains(words)), "{words}");
    }
}

#[test]
fn no_history_gives_a_deployers_content_more_rights_or_a_stack_what_it_has_lost() {
    let histories = (0..SEEDS).map(|seed| run(seed, None).unwrap_or_else(|why| panic!("{why}")));
    let accepted: Vec<_> = histories.flatten().collect();
    // The properties would also hold if everything were refused.
    for words in [
        ["push", "as Some"],
        ["replace-file", "as Some"],
        ["deploy", "as Some(\"shop\"): (\"swarmd.internal/shop"],
        ["deploy", PRIVILEGED],
        ["roll-back", "as Some"],
        ["host-rm", "removed from"],
        ["port-rm", "removed from"],
    ] {
        let is_match = |line: &&String| line.starts_with(words[0]) && line.contains(words[1]);
        let count = accepted.iter().filter(is_match).count();
        assert!(count >= 5, "{words:?}: {count}");
    }
}
