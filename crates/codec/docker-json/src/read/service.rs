//! The spec of a service.

use wire::api::endpoint_spec::ResolutionMode;
use wire::api::generic_resource::Resource;
use wire::api::placement_preference::Preference;
use wire::api::port_config::{Protocol, PublishMode};
use wire::api::restart_policy::RestartCondition;
use wire::api::service_spec::Mode;
use wire::api::update_config::{FailureAction, UpdateOrder};
use wire::api::{self, task_spec::Runtime};

use super::{FromJson, Json, Result, from_json};

from_json! {
    api::ServiceSpec => |j| Self {
        annotations: FromJson::from_json(j)?,
        task: FromJson::from_json(&j.field("TaskTemplate")?)?,
        mode: Some(mode(&j.field("Mode")?)?),
        update: j.get("UpdateConfig")?,
        rollback: j.get("RollbackConfig")?,
        networks: j.get("Networks")?,
        endpoint: j.get("EndpointSpec")?,
    };
    api::ReplicatedService => |j| Self { replicas: j.get::<Option<_>>("Replicas")?.unwrap_or(1) };
    api::ReplicatedJob => |j| {
        let max_concurrent = j.get::<Option<_>>("MaxConcurrent")?.unwrap_or(1);
        let total_completions = j.get::<Option<_>>("TotalCompletions")?.unwrap_or(max_concurrent);
        Self { max_concurrent, total_completions }
    };
    api::UpdateConfig => |j| Self {
        parallelism: j.get("Parallelism")?,
        delay: Some(j.get("Delay")?),
        failure_action:
            j.enum_value("FailureAction", FailureAction::Pause, FailureAction::as_str_name)?,
        monitor: j.nonempty("Monitor")?,
        max_failure_ratio: j.get("MaxFailureRatio")?,
        order: j.enum_value("Order", UpdateOrder::StopFirst, UpdateOrder::as_str_name)?,
    };
    api::EndpointSpec => |j| Self {
        mode: j.enum_value("Mode", ResolutionMode::Vip, ResolutionMode::as_str_name)?,
        ports: j.get("Ports")?,
    };
    api::PortConfig => |j| Self {
        name: j.get("Name")?,
        protocol: j.enum_value("Protocol", Protocol::Tcp, Protocol::as_str_name)?,
        target_port: j.get("TargetPort")?,
        published_port: j.get("PublishedPort")?,
        publish_mode: j.enum_value("PublishMode", PublishMode::Ingress, PublishMode::as_str_name)?,
    };

    api::TaskSpec => |j| Self {
        runtime: Some(runtime(j)?),
        resources: j.nonempty("Resources")?,
        restart: j.get("RestartPolicy")?,
        placement: j.nonempty("Placement")?,
        log_driver: j.nonempty("LogDriver")?,
        networks: j.get("Networks")?,
        force_update: j.get("ForceUpdate")?,
        resource_references: Vec::new(),
    };
    api::RestartPolicy => |j| Self {
        condition: j.enum_value("Condition", RestartCondition::Any, RestartCondition::as_str_name)?,
        delay: j.get("Delay")?,
        max_attempts: j.get("MaxAttempts")?,
        window: j.get("Window")?,
    };
    api::NetworkAttachmentConfig => |j| Self {
        target: j.get("Target")?,
        aliases: j.get("Aliases")?,
        addresses: Vec::new(),
        driver_attachment_opts: j.get("DriverOpts")?,
    };

    api::Placement => |j| Self {
        constraints: j.get("Constraints")?,
        preferences: j.get("Preferences")?,
        platforms: j.get("Platforms")?,
        max_replicas: j.get("MaxReplicas")?,
    };
    api::PlacementPreference => |j| {
        let spread_descriptor = j.field("Spread")?.get("SpreadDescriptor")?;
        Self { preference: Some(Preference::Spread(api::SpreadOver { spread_descriptor })) }
    };
    api::Platform => |j| Self { architecture: j.get("Architecture")?, os: j.get("OS")? };

    api::ResourceRequirements => |j| Self {
        limits: j.nonempty("Limits")?,
        reservations: j.nonempty("Reservations")?,
        swap_bytes: j.get("SwapBytes")?,
        memory_swappiness: j.get("MemorySwappiness")?,
    };
    api::Resources => |j| Self {
        nano_cpus: j.get("NanoCPUs")?,
        memory_bytes: j.get("MemoryBytes")?,
        generic: j.get("GenericResources")?,
    };
    api::GenericResource => |j| Self {
        resource: Some(match (j.get("NamedResourceSpec")?, j.get("DiscreteResourceSpec")?) {
            (Some(named), None) => Resource::NamedResourceSpec(named),
            (None, Some(discrete)) => Resource::DiscreteResourceSpec(discrete),
            _ => return Err(j.invalid("give one of NamedResourceSpec and DiscreteResourceSpec")),
        }),
    };
    api::NamedGenericResource => |j| Self { kind: j.get("Kind")?, value: j.get("Value")? };
    api::DiscreteGenericResource => |j| Self { kind: j.get("Kind")?, value: j.get("Value")? };
}

fn mode(json: &Json<'_>) -> Result<Mode> {
    let modes = [
        json.get::<Option<_>>("Replicated")?.map(Mode::Replicated),
        json.get::<Option<_>>("ReplicatedJob")?.map(Mode::ReplicatedJob),
        json.object("Global")?.map(|_| Mode::Global(api::GlobalService {})),
        json.object("GlobalJob")?.map(|_| Mode::GlobalJob(api::GlobalJob {})),
    ];
    let mut given = modes.into_iter().flatten();
    match (given.next(), given.next()) {
        (None, _) => Ok(Mode::Replicated(api::ReplicatedService { replicas: 1 })),
        (Some(mode), None) => Ok(mode),
        _ => Err(json.invalid("a service has one mode")),
    }
}

fn runtime(task: &Json<'_>) -> Result<Runtime> {
    let others = "tasks that are not containers";
    let kind: String = task.get("Runtime")?;
    task.refuse(!matches!(kind.as_str(), "" | "container"), "Runtime", others)?;
    task.refuse(task.object("PluginSpec")?.is_some(), "PluginSpec", others)?;
    Ok(Runtime::Container(api::ContainerSpec {
        pids_limit: task.field("Resources")?.field("Limits")?.get("Pids")?,
        ..task.get("ContainerSpec")?
    }))
}
