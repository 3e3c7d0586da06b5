//! The keys that become run options: devices, GPUs, namespaces and the like.

use docker_cli::flags::lists::List;
use docker_cli::spec::run;

use super::keys::NAMESPACE_HINT;
use super::service::Builder;
use crate::error::Result;
use crate::field::Field;

const GPU_HINT: &str = "request GPUs once with `capabilities: [gpu]` and without `options`, and \
    list other devices under `devices`";

/// Converts a run option that has a single value, such as `pid` or `shm_size`.
pub(super) fn setting(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    let args = &mut builder.args.run;
    let text = value.text()?;
    let (flag, field) = match value.key() {
        "pid" => ("pid", &mut args.pid),
        "ipc" => ("ipc", &mut args.ipc),
        "uts" => ("uts", &mut args.uts),
        "userns_mode" => ("userns", &mut args.userns),
        "cgroup" | "cgroupns_mode" => ("cgroupns", &mut args.cgroupns),
        "shm_size" => ("shm-size", &mut args.shm_size),
        "cpu_shares" => ("cpu-shares", &mut args.cpu_shares),
        "cpuset" => ("cpuset-cpus", &mut args.cpuset_cpus),
        "domainname" => ("domainname", &mut args.domainname),
        "runtime" => ("runtime", &mut args.runtime),
        "platform" => ("platform", &mut args.platform),
        _ => return value.fail("unknown key"),
    };

    if text.starts_with("service:") || text.starts_with("container:") {
        builder.context.refuse(value, NAMESPACE_HINT);
        return Ok(());
    }
    run::value(flag, &text)
        .or_else(|why| value.fail(format!("invalid value \"{text}\": {why}")))?;

    *field = Some(text.clone());
    builder.flag(flag, text);
    Ok(())
}

pub(super) fn privileged(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    builder.args.run.privileged = builder.boolean("privileged", value)?;
    Ok(())
}

pub(super) fn devices(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    for item in value.items().iter().filter(|item| !item.is_empty()) {
        let text = if item.value.is_object() { short_device(item)? } else { item.text()? };
        add_device(builder, item, text)?;
    }
    Ok(())
}

fn short_device(item: &Field<'_>) -> Result<String> {
    let source = item.text_of("source")?;
    let target = item.text_of("target")?;
    // Compose repeats a CDI name as the target.
    if run_options::is_cdi_name(&source) {
        return Ok(source);
    }

    let parts = [source, target, item.text_of("permissions")?];
    let parts: Vec<_> = parts.into_iter().filter(|part| !part.is_empty()).collect();
    Ok(parts.join(":"))
}

fn add_device(builder: &mut Builder<'_>, item: &Field<'_>, text: String) -> Result<()> {
    let device = text.parse::<run_options::Device>();
    device.or_else(|why| item.fail(format!("invalid device \"{text}\": {why}")))?;
    builder.add(List::Device, [text]);
    Ok(())
}

pub(super) fn security(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    let context = builder.context;
    for item in value.items() {
        let read = |path: &str| {
            let path = context.project.path(&item, path).map_err(|why| why.to_string())?;
            context.host.text(&path).map_err(|why| why.to_string())
        };
        let option = run::security(&item.text()?, read).or_else(|why| item.fail(why))?;
        builder.add(List::Security, [option]);
    }
    Ok(())
}

/// `gpus`, and `deploy.resources.reservations.devices`.
pub(super) fn requests(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    for item in value.items() {
        if !item.value.is_object() {
            set_gpus(builder, &item, item.text()?)?;
        } else if item.text_of("driver")? == "cdi" {
            for id in item.items_of("device_ids")? {
                add_device(builder, &id, id.text()?)?;
            }
        } else {
            match gpu_request(&item, value.key() == "gpus")? {
                Some(text) => set_gpus(builder, &item, text)?,
                None => builder.context.refuse(&item, GPU_HINT),
            }
        }
    }
    Ok(())
}

/// Converts a device request to a `--gpus` value. Returns `None` if the request is not for GPUs, or
/// has `options`. `is_gpu` says that the enclosing key already implies GPUs.
fn gpu_request(item: &Field<'_>, mut is_gpu: bool) -> Result<Option<String>> {
    let mut fields = Vec::new();
    let mut has_count_or_ids = false;
    for (key, value) in item.map()?.iter().filter(|(_, value)| !value.is_empty()) {
        let name = match *key {
            "count" | "driver" | "capabilities" => *key,
            "device_ids" => "device",
            "options" => return Ok(None),
            _ if key.starts_with("x-") => continue,
            _ => return value.fail("unknown key"),
        };
        has_count_or_ids |= matches!(name, "count" | "device");
        fields.extend(value.texts()?.iter().map(|text| format!("{name}={text}")));
    }

    let has_field = |field: &str| fields.iter().any(|known| known == field);
    is_gpu |= has_field("capabilities=gpu") || has_field("driver=nvidia");
    if has_field("count=0") {
        return Ok(Some("0".to_owned()));
    }
    // Unlike `docker run`, Compose takes all GPUs by default.
    if !has_count_or_ids {
        fields.push("count=all".to_owned());
    }

    // Sort, so that reordering keys in the file does not change the spec and restart the tasks.
    fields.sort();
    Ok(is_gpu.then(|| fields.join(",")))
}

fn set_gpus(builder: &mut Builder<'_>, item: &Field<'_>, text: String) -> Result<()> {
    run::value("gpus", &text).or_else(|why| item.fail(why))?;
    if builder.args.run.gpus.is_some() {
        builder.context.refuse(item, GPU_HINT);
    }
    builder.flag("gpus", &text);
    builder.args.run.gpus = Some(text);
    Ok(())
}
