//! Logins as an entry node applies them: these tests read its routing table.

mod grants;
mod guesses;
mod histories;
mod outdated_tasks;
mod resolution;
mod sites;

use control::ingress;
use control::service::check::Checker;
use ingress_routes::{Matcher, Request, Target};
use ingress_rules::auth_service;
use types::ingress::guards::Binding;
use types::{Node, NodeId, TaskState};

use super::middleware::{USER, traefik, with_labels};
use super::*;

const SSO: &str = "middlewares.sso.forwardauth.address=http://server:8000/";

/// Returns a service as `compose up` sends it, with its short name as an alias on one network.
fn member(name: &str, network: &str, labels: &[&str]) -> ServiceSpec {
    let (stack, alias) = name.split_once('_').unwrap();
    let mut spec = with_labels(name, labels);
    spec.annotations = labeled(name, stack);
    spec.annotations.labels.insert(ingress_traefik::PROXIES_LABEL.into(), "none".into());
    if !network.is_empty() {
        spec.task.networks.push(NetworkAttachmentConfig {
            target: network.into(),
            aliases: vec![alias.into()],
            ..NetworkAttachmentConfig::default()
        });
    }
    spec
}

/// Returns `STACK_web`, whose router for `STACK.test` uses a middleware.
fn site_using(stack: &str, network: &str, middleware: &str) -> ServiceSpec {
    let rule = format!("routers.r.rule=Host(`{stack}.test`)");
    member(
        &format!("{stack}_web"),
        network,
        &[&rule, &format!("routers.r.middlewares={middleware}")],
    )
}

/// Returns `STACK_web`, whose own route for `STACK.test` asks a host.
fn site_asking(stack: &str, network: &str, host: &str) -> ServiceSpec {
    let mut spec = member(&format!("{stack}_web"), network, &[]);
    set_routes(&mut spec, &[format!("{stack}.test:80,forward-auth=http://{host}:8000/")]);
    spec
}

fn set_routes(spec: &mut ServiceSpec, routes: &[impl AsRef<str>]) {
    let numbered = routes.iter().enumerate();
    spec.options.routes = numbered
        .map(|(index, text)| (format!("r{index}"), text.as_ref().parse().unwrap()))
        .collect();
}

/// What the entry node does with a request.
#[derive(Debug, Default)]
struct Outcome {
    middlewares: Vec<String>,
    /// The name of the service that is asked, if there is one.
    login: Option<String>,
    tasks: Vec<TaskId>,
}

impl Outcome {
    fn passes(&self, middleware: &str) -> bool {
        self.middlewares.iter().any(|key| key == middleware)
    }
}

impl World {
    /// Returns a cluster with an entry node, and the networks `proxy` and `private`.
    fn with_entry_node() -> Self {
        let mut world = Self::new();
        world.serve_labels();

        let mut node = Node::new(NodeId::MIN, Default::default());
        node.description = Some(Arc::default());
        world.store(Action::Create(node.into()));
        let report = pb::ProxyReport { address: "127.0.0.1:2378".into(), ..Default::default() };
        world.edit(&ADMIN, |draft, _| ingress::report(draft, NodeId::MIN, report)).unwrap();

        for name in ["proxy", "private"] {
            let spec = NetworkSpec { annotations: Annotations::named(name), ..Default::default() };
            world.edit(&ADMIN, |draft, entropy| network::create(draft, spec, entropy)).unwrap();
        }
        world
    }

    fn running(specs: impl IntoIterator<Item = ServiceSpec>) -> Self {
        let mut world = Self::with_entry_node();
        for spec in specs {
            world.launch(spec);
        }
        world
    }

    /// Stored by 0.4.0 or earlier, services have no bindings.
    fn without_bindings(specs: impl IntoIterator<Item = ServiceSpec>) -> Self {
        let mut world = Self::running(specs);
        for stored in world.state.clone().services().iter() {
            let mut service = Service::clone(stored);
            service.guards.bindings.clear();
            world.store(Action::Update(service.into()));
        }
        world
    }

    /// Stored by 0.7.0, a short name that would now wait is bound to the namesake in stack `sso`.
    fn with_guesses(specs: impl IntoIterator<Item = ServiceSpec>) -> Self {
        let mut world = Self::with_entry_node();
        for spec in specs {
            let name = spec.annotations.name.clone();
            world.launch(spec);

            let mut service = Service::clone(&world.service(&name));
            for (host, binding) in &mut service.guards.bindings {
                if binding.bound().is_none() {
                    binding.service = format!("sso_{}", host.trim_end_matches(".proxy"));
                    binding.is_guess = true;
                }
            }
            world.store(Action::Update(service.into()));
        }
        world
    }

    /// Creates a service, and runs a task of it.
    fn launch(&mut self, spec: ServiceSpec) -> TaskId {
        let service = self.create(&ADMIN, spec).unwrap();
        self.run_current_spec(service.name())
    }

    /// Stored by 0.5.0, the binding of the host `server` never counts as a guess.
    fn store_binding(&mut self, name: &str, login: &str) {
        let mut service = Service::clone(&self.service(name));
        let binding = Binding { service: login.into(), since: Timestamp::ZERO, is_guess: false };
        service.guards.bindings.insert("server".into(), binding);
        self.store(Action::Update(service.into()));
    }

    fn run_current_spec(&mut self, name: &str) -> TaskId {
        let service = self.service(name);
        let id = TaskId::random(&mut self.entropy);
        let mut task = Task::new(id, service.spec.clone());
        task.service_id = Some(service.id);
        task.spec_version = Some(service.spec_version);
        task.node_id = Some(NodeId::MIN);
        task.status.state = TaskState::Running;
        self.store(Action::Create(task.into()));
        id
    }

    fn end_task(&mut self, id: TaskId) {
        self.store(Action::Remove(cluster_state::Key::Task(id)));
    }

    fn visit(&self, host: &str, path: &str) -> Outcome {
        let entry = ingress_rules::table::of_node(&self.state, NodeId::MIN).unwrap().entry.unwrap();
        let matcher = Matcher::new(entry.routes.into_iter().map(|route| (route, ())));
        let request = Request {
            host,
            path,
            query: "",
            method: "GET",
            is_secure: true,
            client: [192, 0, 2, 1].into(),
            headers: &[("accept", "*/*")],
        };
        let Ok([(route, ())]) = matcher.lookup(&request) else {
            return Outcome::default();
        };
        let Target::Tasks { backends, .. } = &route.target else {
            return Outcome::default();
        };

        let keys = &route.options.middlewares;
        let login = keys.iter().find(|(key, _)| key == "forward-auth").and_then(|(_, url)| {
            let asked = route.options.auth_services.get(auth_service::parse(url)?.service()?)?;
            Some(self.state.services().get(asked.id.parse().ok()?)?.name().to_owned())
        });
        Outcome {
            middlewares: keys.iter().map(|(key, _)| key.clone()).collect(),
            login,
            tasks: backends.iter().map(|backend| backend.task.parse().unwrap()).collect(),
        }
    }

    /// Returns the login service of `STACK.test`, or `nobody` if all its requests are refused.
    #[track_caller]
    fn asked_by(&self, stack: &str) -> String {
        let outcome = self.visit(&format!("{stack}.test"), "/");
        assert!(outcome.passes("forward-auth") || outcome.tasks.is_empty(), "{outcome:?}");
        outcome.login.unwrap_or("nobody".into())
    }
}

fn dry_run(mut checker: Checker, spec: &ServiceSpec) -> pb::CheckChangesResponse {
    let change = pb::proposed_change::Change::Service(spec.into());
    checker.check(pb::ProposedChange { change: Some(change) }).unwrap();
    checker.finish()
}

#[test]
fn a_deploy_names_the_entry_node_that_cannot_learn_of_its_login() {
    let world = World::running([plain("sso_auth")]);
    let is_named = |spec: &ServiceSpec, disconnected: &[NodeId]| {
        let checker = Checker::new(&world.state, Timestamp::ZERO)
            .with_disconnected_nodes(disconnected.iter().copied().collect());
        dry_run(checker, spec).warnings.concat().contains(&world.state.node_name(NodeId::MIN))
    };

    let protected = site_asking("wiki", "", "sso_auth");
    assert!(is_named(&protected, &[NodeId::MIN]));
    assert!(is_named(&member("sso_server", "", &[SSO]), &[NodeId::MIN]));
    assert!(!is_named(&protected, &[]));
    assert!(!is_named(&site_using("wiki", "", ""), &[NodeId::MIN]));
}

#[test]
fn only_the_owner_of_a_rule_reads_its_keys() {
    for matcher in [
        "Header(`X-Key`, `sesame`)",
        "!headersRegexp (`X-Key`,`^(sesame)$`)",
        "(Query(`a=sesame`, `b=sesame`))",
        r#"QueryRegexp("key", "sesame")"#,
    ] {
        let mut world = World::running([]);
        world.grant("shop", |request| request.add_hosts.push("shop.test".into())).unwrap();
        let rule = format!("routers.r.Rule=Host(`shop.test`) && {matcher} && Path(`/public`)");
        world.launch(member("shop_web", "", &[&rule]));
        world.update(&ADMIN, "shop_web", |spec| spec.task.force_update = 1).unwrap();

        for (reader, may_read) in [(deployer("shop"), true), (deployer("blog"), false)] {
            let visible = masked(&world.state, &reader);
            let mut routes =
                ingress::status::routes(&world.state, Timestamp::ZERO, |_, _| Default::default());
            mask_routes(&world.state, &reader, &mut routes);

            for text in [
                format!("{routes:?}"),
                format!("{:?}", Vec::from_iter(visible.services().iter())),
                format!("{:?}", Vec::from_iter(visible.tasks().iter())),
            ] {
                assert_eq!(text.contains("sesame"), may_read, "{text}");
                assert!(text.contains("/public"), "{text}");
            }
        }
    }
}

#[test]
fn the_error_of_an_invalid_rule_shows_its_key_only_to_the_owner() {
    for rule in
        ["Header('X-Key', 'sesame')", "Header(`X-Key`, sesame)", "QueryRegexp(`k`, `(sesame`)"]
    {
        // Labels are not checked until the ingress serves them.
        let mut world = World::new();
        let invalid = format!("routers.api.rule={rule}");
        world
            .create(&ADMIN, member("wiki_web", "", &["routers.r.rule=Host(`a.test`)", &invalid]))
            .unwrap();
        world.serve_labels();

        let mut routes =
            ingress::status::routes(&world.state, Timestamp::ZERO, |_, _| Default::default());
        assert!(format!("{routes:?}").contains("sesame"), "{routes:?}");

        let reader = deployer("blog");
        mask_routes(&world.state, &reader, &mut routes);
        let visible = masked(&world.state, &reader);
        let text = format!("{routes:?} {:?}", Vec::from_iter(visible.services().iter()));
        assert!(text.contains("is invalid") && !text.contains("sesame"), "{text}");
    }
}
