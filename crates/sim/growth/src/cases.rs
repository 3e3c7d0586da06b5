//! The operations whose instructions are counted. Each case also checks that its operation had the
//! intended effect.

use std::hint::black_box;
use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_state::State;
use control::service;
use control::task::TaskFilter;
use test_cluster::status_report;
use types::network::NetworkAttachmentConfig;
use types::service::{EndpointSpec, PortConfig, UpdateConfig};
use types::{Annotations, ServiceId, ServiceMode, ServiceSpec, TaskState};
use wire::api;

use crate::leader::{NETWORK, World, new_world};

/// How often a case repeats a small operation.
const TIMES: u64 = 20;

/// The valid values of `SIZE`. The cases also run at ten times that size, and must not run out of
/// ports or addresses there.
pub(crate) const SIZES: RangeInclusive<u64> = 50..=2_500;

/// Runs all cases. Prints a line for each, with the number of tasks or operations that it covers
/// (its units) and its name.
pub(crate) fn run(size: u64) -> Result<()> {
    one_large_service(size)?;
    many_services(size)
}

/// Marks the start of a case. Callgrind resets its counters when this function is called.
#[inline(never)]
fn begin() {
    black_box("begin");
}

/// Marks the end of a case. Callgrind writes its counters to a file when this function is called.
#[inline(never)]
fn end() {
    black_box("end");
}

fn counted<T>(name: &str, units: u64, work: impl FnOnce() -> Result<T>) -> Result<T> {
    begin();
    let done = work().with_context(|| name.to_owned())?;
    end();
    println!("{units} {name}");
    Ok(done)
}

fn one_large_service(size: u64) -> Result<()> {
    let world = &mut new_world()?;
    let large = counted("a task of a new service", size, || {
        let id = create(world, spec("large", ServiceMode::Replicated { replicas: size }))?;
        world.run_until(|s| running(s) == size)?;
        Ok(id)
    })?;
    counted("a task that fails and is replaced", TIMES, || {
        (1..=TIMES).try_for_each(|slot| {
            fail(world, large, slot)?;
            Ok(world.run_until(|s| running(s) == size)?)
        })
    })?;
    counted("a task that is found by its slot", TIMES, || {
        (1..=TIMES).try_for_each(|slot| find_slot(world, large, slot))
    })?;
    counted("a global service beside it, made and removed", 1, || {
        let tasks = world.state.tasks().len();
        let id = create(world, spec("everywhere", ServiceMode::Global))?;
        world.run_until(|s| running(s) > size)?;
        world.write(|draft, _| service::remove(draft, &id.to_string()))?;
        Ok(world.run_until(|s| s.tasks().len() == tasks)?)
    })?;
    let stopped = |s: &State| s.tasks().count(TaskState::Shutdown) as u64;
    update(world, large)?;
    world.run_until(|s| stopped(s) == 1)?;
    counted("a step of a rolling update", TIMES, || {
        Ok(world.run_until(|s| stopped(s) == 1 + TIMES)?)
    })?;
    counted("a task of a service that is removed", size, || {
        world.write(|draft, _| service::remove(draft, &large.to_string()))?;
        Ok(world.run_until(|s| s.tasks().is_empty())?)
    })
}

fn many_services(size: u64) -> Result<()> {
    let world = &mut new_world()?;
    for number in 0..size {
        create(world, published(number))?;
    }
    world.run_until(|s| running(s) == size)?;
    let made: Vec<ServiceId> = counted("a service that is made", TIMES, || {
        let make = |number| {
            let id = create(world, published(number))?;
            world.run_until(|s| running(s) == number + 1)?;
            Ok(id)
        };
        (size..size + TIMES).map(make).collect()
    })?;
    counted("a service that is found by its name", TIMES, || {
        (0..TIMES).try_for_each(|number| find_service(world, number))
    })?;
    counted("a service that is removed", TIMES, || {
        made.iter().try_for_each(|id| {
            let tasks = world.state.tasks().len();
            world.write(|draft, _| service::remove(draft, &id.to_string()))?;
            Ok(world.run_until(|s| s.tasks().len() < tasks)?)
        })
    })
}

/// Returns the spec of a service that is attached to [`NETWORK`].
fn spec(name: &str, mode: ServiceMode) -> ServiceSpec {
    let mut spec = ServiceSpec {
        annotations: Annotations::named(name),
        mode,
        update: Some(UpdateConfig {
            parallelism: 1,
            monitor: Some(Duration::ZERO),
            ..UpdateConfig::default()
        }),
        ..ServiceSpec::default()
    };
    if let Some(container) = spec.task.container_mut() {
        container.image = "pretended".into();
    }
    spec.task.networks = vec![NetworkAttachmentConfig {
        target: NETWORK.into(),
        ..NetworkAttachmentConfig::default()
    }];
    spec
}

/// Returns the spec of a service with one replica and a unique port on the routing mesh.
fn published(number: u64) -> ServiceSpec {
    let port = PortConfig {
        target_port: 80,
        published_port: 5_000 + u32::try_from(number).unwrap_or_default(),
        ..PortConfig::default()
    };
    let one = ServiceMode::Replicated { replicas: 1 };
    ServiceSpec {
        endpoint: Some(EndpointSpec { ports: vec![port], ..EndpointSpec::default() }),
        ..spec(&format!("s{number}"), one)
    }
}

fn running(state: &State) -> u64 {
    state.tasks().count(TaskState::Running) as u64
}

fn create(world: &mut World, spec: ServiceSpec) -> Result<ServiceId> {
    let now = world.now;
    let created = world.write(|draft, entropy| service::create(draft, spec, now, entropy))?;
    Ok(created.id)
}

/// Fails the first task of a slot.
fn fail(world: &mut World, service: ServiceId, slot: u64) -> Result<()> {
    let task = world.state.tasks().of_slot(service, slot).next();
    let task = task.context("the slot is empty")?;
    Ok(world.act(status_report(task, TaskState::Failed, None, world.now))?)
}

fn update(world: &mut World, id: ServiceId) -> Result<()> {
    let old = world.state.services().get(id).context("it is gone")?;
    let mut spec = ServiceSpec::clone(&old.spec);
    spec.task.force_update += 1;
    let update = service::ServiceUpdate::to(old, spec);
    let now = world.state.time();
    world.write(|draft, _| service::update(draft, update, now))?;
    Ok(())
}

fn find_slot(world: &World, service: ServiceId, slot: u64) -> Result<()> {
    let filter = TaskFilter::new(api::list_tasks_request::Filters {
        service_ids: vec![service.to_string()],
        name_prefixes: vec![format!("large.{slot}.")],
        ..<_>::default()
    });
    let found = filter.list(&world.state)?.tasks.len();
    ensure!(found == 2, "{found} tasks in slot {slot}");
    Ok(())
}

fn find_service(world: &World, number: u64) -> Result<()> {
    let filters =
        api::list_services_request::Filters { names: vec![format!("s{number}")], ..<_>::default() };
    let found = service::list(&world.state, &filters).len();
    ensure!(found == 1, "{found} services of the name s{number}");
    Ok(())
}
