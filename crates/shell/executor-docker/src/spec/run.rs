//! Run options: whether the node allows them, and their place in the create request.

use bollard::models::{
    ContainerCreateBody, DeviceMapping, DeviceRequest, HostConfig, HostConfigCgroupnsModeEnum,
};
use executor::{ExecError, TaskRun};
use run_options::{Device, GPU_KIND, Gpus, Offer, RunOptions, UNMASKED_PATHS, is_cdi_name};
use types::{ContainerSpec, GenericResource};

use super::{some, text};

/// The engine's device driver for CDI names.
const CDI_DRIVER: &str = "cdi";

/// Reads the run options of a container, and checks them independently of the managers.
///
/// # Errors
///
/// [`ExecError::Rejected`] if one is unknown, or the node does not allow it.
pub(crate) fn allowed(spec: &ContainerSpec, offer: &Offer) -> Result<RunOptions, ExecError> {
    let options = RunOptions::read(&spec.labels)
        .map_err(|error| ExecError::rejected(error.to_string()))?
        .unwrap_or_default();
    offer.check(&options).map_err(ExecError::rejected)?;
    Ok(options)
}

/// Adds the options to a create request.
pub(crate) fn add(
    body: &mut ContainerCreateBody,
    run: &TaskRun,
    options: &RunOptions,
) -> Result<(), ExecError> {
    // The pattern lists every field, so that a new option is a compile error until it is handled.
    #[rustfmt::skip]
    let RunOptions {
        privileged, devices, device_cgroup_rules, gpus, security, pid, ipc, uts, userns, cgroupns,
        shm_bytes, cpu_shares, cpuset, domainname, runtime,
        // Applied when the image is pulled and the container is created.
        platform: _, pull: _,
        // Applied by `Lifecycle::join_owner`, which finds the container to join.
        network_mode: _,
    } = options.clone();

    body.domainname = domainname;
    let host = body.host_config.get_or_insert_default();
    host.privileged = privileged.then_some(true);
    host.devices = some(devices.into_iter().filter_map(mapping).collect());
    host.device_cgroup_rules = some(device_cgroup_rules);
    host.pid_mode = pid;
    host.ipc_mode = ipc;
    host.uts_mode = uts;
    host.userns_mode = userns;
    host.cgroupns_mode = cgroupns.map(|mode| match mode.as_str() {
        "host" => HostConfigCgroupnsModeEnum::HOST,
        _ => HostConfigCgroupnsModeEnum::PRIVATE,
    });
    host.shm_size = shm_bytes;
    host.cpu_shares = cpu_shares;
    host.cpuset_cpus = cpuset;
    host.runtime = runtime;
    add_security(host, security);

    // Devices with a CDI name share one request. The other GPUs get a request of their own.
    let mut cdi_names: Vec<_> = options.cdi_devices().map(str::to_owned).collect();
    let mut requests = Vec::new();
    if let Some(gpus) = gpus {
        let assigned = assigned_gpus(run)?.into_iter();
        let (names, ids): (Vec<_>, Vec<_>) = assigned.partition(|gpu| is_cdi_name(gpu));
        cdi_names.extend(names);
        requests.extend(some(ids).map(|ids| gpu_request(gpus, ids)));
    }
    requests.extend(some(cdi_names).map(|names| DeviceRequest {
        driver: text(CDI_DRIVER),
        device_ids: Some(names),
        ..DeviceRequest::default()
    }));
    host.device_requests = some(requests);
    Ok(())
}

fn mapping(device: Device) -> Option<DeviceMapping> {
    match device {
        Device::Path { source, target, permissions } => Some(DeviceMapping {
            path_on_host: Some(source),
            path_in_container: Some(target),
            cgroup_permissions: Some(permissions),
        }),
        Device::Cdi(_) => None,
    }
}

fn add_security(host: &mut HostConfig, options: Vec<String>) {
    for option in options {
        if option == UNMASKED_PATHS {
            host.masked_paths = Some(Vec::new());
            host.readonly_paths = Some(Vec::new());
        } else {
            host.security_opt.get_or_insert_default().push(option);
        }
    }
}

/// The GPUs that the scheduler chose. The engine is never asked for a count, because it would
/// give every container the same ones.
fn assigned_gpus(run: &TaskRun) -> Result<Vec<String>, ExecError> {
    let held = run.task.assigned_generic_resources.iter();
    let names = held.filter_map(|resource| match resource {
        GenericResource::Named { kind, value } if kind == GPU_KIND => Some(value.clone()),
        _ => None,
    });
    some(names.collect()).ok_or_else(|| ExecError::rejected("no GPU was assigned to the task"))
}

fn gpu_request(gpus: Gpus, ids: Vec<String>) -> DeviceRequest {
    let capabilities = [GPU_KIND.to_owned()].into_iter().chain(gpus.capabilities);
    DeviceRequest {
        driver: text(&gpus.driver),
        device_ids: Some(ids),
        capabilities: Some(vec![capabilities.collect()]),
        ..DeviceRequest::default()
    }
}

#[cfg(test)]
mod tests {
    use executor::{NodeFacts, testing};
    use run_options::{Permission, label};
    use serde_json::{Value, json};

    use super::*;

    fn host(options: &[(&str, &str)], gpus: &[&str], offer: &Offer) -> Result<Value, ExecError> {
        let mut task = testing::task("web", |spec| {
            let labels = options.iter().map(|(flag, text)| (label(flag), (*text).into()));
            spec.labels.extend(labels);
        });
        let named =
            |value: &&str| GenericResource::Named { kind: GPU_KIND.into(), value: (*value).into() };
        task.assigned_generic_resources = gpus.iter().map(named).collect();
        let run = TaskRun::new(task.into(), NodeFacts::default());
        let mut body = ContainerCreateBody::default();
        add(&mut body, &run, &allowed(run.container()?, offer)?)?;
        Ok(serde_json::to_value(body.host_config).unwrap())
    }

    #[test]
    fn a_task_gets_the_gpus_that_it_was_assigned_and_never_a_count() {
        let offer = Offer { allowed: [Permission::Devices].into(), ..Offer::default() };
        let options = [
            ("gpus", "2,driver=nvidia,capabilities=video"),
            ("device", "a.com/nic=0\n/dev/sda:/dev/xvda:r"),
        ];
        let expected = json!({
            "Devices": [
                {"PathOnHost": "/dev/sda", "PathInContainer": "/dev/xvda", "CgroupPermissions": "r"}
            ],
            "DeviceRequests": [
                {"Driver": "nvidia", "DeviceIDs": ["3"], "Capabilities": [["gpu", "video"]]},
                {"Driver": "cdi", "DeviceIDs": ["a.com/nic=0", "nvidia.com/gpu=1"]},
            ],
        });
        assert_eq!(host(&options, &["nvidia.com/gpu=1", "3"], &offer), Ok(expected));
        let unassigned = ExecError::rejected("no GPU was assigned to the task");
        assert_eq!(host(&options, &[], &offer), Err(unassigned));
    }

    #[test]
    fn the_node_rejects_what_it_does_not_allow_or_know() {
        let host = |flag, text| host(&[(flag, text)], &[], &Offer::default());
        let refusal = ExecError::rejected("this node runs swarmd without --allow privileged");
        assert_eq!(host("privileged", "true"), Err(refusal));
        assert!(matches!(host("newer", "1"), Err(ExecError::Rejected(_))));
        assert_eq!(host("privileged", "false"), Ok(json!({})));
    }
}
