//! Run options with nodes, managers and clients that do not support them.

use anyhow::Result;
use integration::{Cluster, Role};
use serde_json::json;

use crate::commands::{assert_has, ctl};
use crate::support::SOON;

fn wait_explained(cluster: &Cluster, task: &str, text: &str) -> Result<String> {
    cluster.wait(&format!("{task} to wait with {text:?}"), SOON, |cluster| {
        let output = ctl(cluster, &format!("task explain {task}"))?.out;
        Ok(output.contains(text).then_some(output))
    })
}

#[test]
fn a_task_waits_for_consent_and_the_engine_api_never_drops_its_options_silently() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    ctl(&cluster, "service create -d --name vpn --privileged --device /dev/net/tun a")?.ok()?;
    wait_explained(&cluster, "vpn.1", "n1 runs swarmd without --allow privileged,devices")?;
    cluster.join(0, Role::Worker, &["--allow=devices", "--allow=privileged"])?;
    assert_eq!(cluster.wait_running(0, "vpn", 1, SOON)?[0].node, "n2");
    let misspelt = ctl(&cluster, "service update --container-label-add swarmd.run.pids=host vpn")?;
    assert_has(misspelt.refused(1)?, "there is no such option");

    let docker = cluster.docker(0);
    let labels = "/Spec/TaskTemplate/ContainerSpec/Labels";
    let update = |edit: &dyn Fn(&mut serde_json::Value)| {
        cluster.wait("the update to be accepted", SOON, |_| {
            let (_, mut service) = docker.http("GET /services/vpn", "")?;
            edit(&mut service);
            let request =
                format!("POST /services/vpn/update?version={}", service["Version"]["Index"]);
            let (status, answer) = docker.http(&request, &service["Spec"].to_string())?;
            Ok((status == 200).then(|| answer["Warnings"].to_string()))
        })
    };
    let warnings =
        update(&|service| service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] = json!("b"))?;
    assert_eq!(warnings, "null");
    let (_, service) = docker.http("GET /services/vpn", "")?;
    let kept = json!({"swarmd.run.device": "/dev/net/tun", "swarmd.run.privileged": "true"});
    assert_eq!(service.pointer(labels), Some(&kept));
    let warnings =
        update(&|service| service["Spec"]["TaskTemplate"]["ContainerSpec"]["Labels"] = json!({}))?;
    assert_has(warnings, "swarmd.run.device, swarmd.run.privileged");
    Ok(())
}

#[test]
fn an_update_takes_over_the_gpus_of_the_task_that_it_replaces() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form_with(1, 0, &["--allow=devices", "--gpus=0,1"])?;
    ctl(&cluster, "service create -d --name train --gpus 1 a")?.ok()?;
    let mut task = cluster.wait_running(0, "train", 1, SOON)?.remove(0).id;
    for (flags, expected) in [
        ("--image b --gpus 3", None),
        ("--image c --gpus 2", Some("01")),
        ("--image d", Some("01")),
        ("--image e --strategy binpack", Some("01")),
    ] {
        ctl(&cluster, &format!("service update -d {flags} train"))?.ok()?;
        let Some(expected) = expected else {
            wait_explained(&cluster, "train.1", "gpu: 3 wanted")?;
            continue;
        };
        task = cluster.wait("the task to be replaced", SOON, |cluster| {
            let tasks = cluster.list_tasks(0, "train")?.into_iter();
            let mut running = tasks.filter(|it| it.is_running() && it.id != task);
            Ok(running.next().map(|it| it.id))
        })?;
        let format = "{{range .GenericResources}}{{.NamedResourceSpec.Value}}{{end}}";
        let held = cluster.ctl_ok(0, &["task", "inspect", "-f", format, &task])?;
        assert_eq!(held.trim(), expected, "{flags}");
    }
    Ok(())
}
