//! What deployers may do inside tasks: commands, attachments, connections and copies of files.

use types::TaskId;

use super::*;

fn request(method: &str, operation: &str) -> pb::EngineRequest {
    pb::EngineRequest {
        task_id: TaskId::MIN.to_string(),
        method: method.to_owned(),
        operation: operation.to_owned(),
        query: "path=%2Fdata".to_owned(),
        ..<_>::default()
    }
}

fn ways_in() -> Vec<Input> {
    let task_id = TaskId::MIN.to_string();
    let attach = Input::Attach(pb::AttachTask { task_id: task_id.clone(), terminal: None });
    let connect = Input::Connect(pb::ConnectTask { task_id, port: 80 });
    let copies = ["HEAD", "GET", "PUT"].map(|method| Input::Request(request(method, "archive")));
    [attach, connect].into_iter().chain(copies).collect()
}

/// Returns a world with one task of the service `shop_db`, whose spec `edit` has changed.
fn with_task(edit: impl FnOnce(&mut ServiceSpec)) -> World {
    let mut world = World::new();
    let service = world.service("shop_db");
    let mut spec = ServiceSpec::clone(&service.spec);
    edit(&mut spec);
    let mut task = Task::new(TaskId::MIN, spec);
    task.service_id = Some(service.id);
    let create = |d: &mut Draft, _: &mut _| crud::run(d, Action::Create(task.into()));
    world.edit(&ADMIN, create).unwrap();
    world
}

fn run(world: &World, stack: &str, input: Input) -> Result<()> {
    deployer(stack).may_run(&world.state, &pb::ExecInput { input: Some(input) })
}

#[test]
fn a_deployer_enters_only_confined_tasks_of_their_stacks() {
    let plain = with_task(|_| {});
    let privileged = with_task(|spec| container_mut(spec).capability_add = vec!["ALL".into()]);
    for input in ways_in() {
        run(&plain, "shop", input.clone()).unwrap();
        forbidden(run(&plain, "blog", input.clone()), "does not belong");
        forbidden(run(&privileged, "shop", input), "for admins");
    }
}

#[test]
fn a_deployer_gets_nothing_else_from_the_engine() {
    let world = with_task(|_| {});
    let command =
        pb::ExecCommand { task_id: TaskId::MIN.to_string(), privileged: true, ..<_>::default() };
    forbidden(run(&world, "shop", Input::Command(command)), "only an admin");
    let upgrade = pb::Header { name: "Upgrade".to_owned(), value: "tcp".to_owned() };
    for request in [
        request("GET", "json"),
        request("POST", "exec"),
        request("POST", "archive"),
        request("GET", "archive/../json"),
        pb::EngineRequest { headers: vec![upgrade], ..request("GET", "archive") },
        pb::EngineRequest {
            task_id: String::new(),
            node_id: "node".to_owned(),
            ..request("GET", "archive")
        },
    ] {
        forbidden(run(&world, "shop", Input::Request(request)), "only an admin");
    }
}
