//! Errors do not reveal what the masked state hides, wherever they are quoted.

use types::TaskState;

use super::*;

/// Errors of nodes, each with what is left of it.
const ERRORS: [(&str, &str); 5] = [
    ("failed to mount: data: name=admin,secret=hunter2: invalid", "<hidden>"),
    ("cannot start \"migrate --password hunter2\": no such file", "<hidden>"),
    ("exec hunter2: db.1 is failed: waits for service shop_db hunter2", "<hidden>"),
    ("task: non-zero exit (127): exec: \"hunter2\"", "task: non-zero exit (127)"),
    ("its health check failed: hunter2", "its health check failed"),
];

impl World {
    /// Returns a task's error as the deployers of `shop` see it, which its event must agree with.
    fn seen_error(&mut self, service: &str, state: TaskState, error: &str) -> String {
        let service = self.service(service);
        let mut task = Task::new(TaskId::random(&mut self.entropy), service.spec.clone());
        (task.service_id, task.status.state) = (Some(service.id), state);
        task.status.err = error.into();
        self.store(Action::Create(task.clone().into()));
        let action = match state {
            TaskState::New | TaskState::Pending => "waiting",
            _ => state.name(),
        };
        let visible = masked(&self.state, &deployer("shop"));
        let seen = visible.tasks().get(task.id).unwrap().status.err.to_string();
        assert_eq!(self.seen_event(&service, ("task", action), error), seen);
        seen
    }

    /// Like [`Self::seen_error`], for the message of an update.
    fn seen_update(&mut self, name: &str, message: &str) -> String {
        let mut service = Service::clone(&self.service(name));
        service.update_status.get_or_insert_default().message = message.into();
        self.store(Action::Update(service.clone().into()));
        let visible = masked(&self.state, &deployer("shop"));
        let status = visible.services().get(service.id).unwrap().update_status.clone();
        let seen = status.unwrap().message;
        assert_eq!(self.seen_event(&service, ("service", "update-paused"), message), seen);
        seen
    }

    fn seen_event(&self, service: &Service, (kind, action): (&str, &str), text: &str) -> String {
        let mut event = pb::Event {
            kind: kind.into(),
            action: action.into(),
            service: service.name().into(),
            at_ns: self.state.time().0,
            message: text.into(),
            ..<_>::default()
        };
        mask_event(&mut event, &self.state, &deployer("shop"));
        event.message
    }
}

#[test]
fn only_its_own_stack_sees_the_error_of_a_node() {
    let mut world = World::new();
    for (error, left) in ERRORS {
        for state in [TaskState::Rejected, TaskState::Failed, TaskState::Preparing] {
            assert_eq!(world.seen_error("blog_db", state, error), left);
            assert_eq!(world.seen_error("shop_db", state, error), error);
        }
        let paused = |error| format!("update paused due to task a (b.1): it is failed: {error}");
        assert_eq!(world.seen_update("blog_db", &paused(error)), paused(left));
        assert_eq!(world.seen_update("shop_db", &paused(error)), paused(error));
    }
    let unplaced = "no suitable node (insufficient resources on 1 node)";
    assert_eq!(world.seen_error("blog_db", TaskState::Pending, unplaced), unplaced);
}

#[test]
fn depending_on_a_service_does_not_reveal_its_errors() {
    let waits = |service: &str, error: &str| {
        let unmet = allocator::UnmetDependency {
            service: service.into(),
            condition: types::options::DependencyCondition::Healthy,
            missing: allocator::UnmetReason::Tasks {
                have: 0,
                wanted: Some(1),
                first: Some(format!("{service}.1 is failed: {error}")),
            },
            others: 0,
        };
        unmet.to_string()
    };
    let mut world = World::new();
    for (error, _) in ERRORS {
        let (foreign, own) = (waits("blog_db", error), waits("shop_db", error));
        for state in [TaskState::New, TaskState::Shutdown] {
            let seen = world.seen_error("shop_db", state, &foreign);
            assert!(seen.contains("blog_db.1 is failed") && !seen.contains("hunter2"), "{seen}");
            assert_eq!(world.seen_error("shop_db", state, &own), own);
        }
        let paused = format!("update paused because task a did not run, it is new: {foreign}");
        assert!(!world.seen_update("shop_db", &paused).contains("hunter2"));
    }
}

#[test]
fn the_options_of_a_network_attachment_are_hidden() {
    let mut world = World::new();
    let edit = |spec: &mut ServiceSpec| {
        attach(spec, "blog_x");
        let options = &mut spec.task.networks[0].driver_attachment_opts;
        options.insert("k".into(), "hunter2".into());
    };
    let db = world.update(&ADMIN, "blog_db", edit).unwrap();
    let network = world.state.networks().by_name("blog_x").next().unwrap().id;
    world.store(Action::Create(Task::new(TaskId::MIN, db.spec.clone()).into()));
    world.store(Action::Attach {
        task: TaskId::MIN,
        addresses: vec![(network, "10.0.0.2/24".into())],
    });
    assert!(!format!("{:?}", masked(&world.state, &deployer("shop"))).contains("hunter2"));
}

#[test]
fn the_error_of_a_backup_does_not_name_its_target() {
    for (location, error, left) in [
        (
            "s3:https://s3.a.test:9000/vault",
            "Get \"https://s3.a.test:9000/vault/config\": lookup s3.a.test: no such host",
            "Get \"<hidden>/config\": lookup <hidden>: no such host",
        ),
        ("/mnt/vault", "open /mnt/vault/a: denied", "open <hidden>/a: denied"),
    ] {
        assert_eq!(access::errors::without_location(error, location), left);
    }
}
