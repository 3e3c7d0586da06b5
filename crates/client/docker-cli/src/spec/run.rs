//! The flags of `docker run` that Docker's services lack, and the labels that carry them.

use clap::Args;
use run_options::{Device, RunOptions, label, security_option};
use types::Labels;

use super::edit::Edit;
use super::error::{Result, SpecError};
use crate::flags::lists::{Edits, List};
use crate::parse::{input, scalar};

/// The values with one flag each. An empty value removes the option.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Run options (an empty value removes one)")]
pub struct RunArgs {
    /// Give the containers all capabilities and devices (nodes need --allow privileged)
    #[arg(long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    pub privileged: Option<bool>,
    /// GPUs that each task has to itself: a number, all or device=ID,... (nodes need --allow
    /// devices)
    #[arg(long, value_name = "GPUS")]
    pub gpus: Option<String>,
    /// Network namespace: service:NAME joins that of another service, which must be shareable
    #[arg(long, value_name = "MODE")]
    pub network_mode: Option<String>,
    /// PID namespace: host (nodes need --allow host-namespaces for any host namespace)
    #[arg(long, value_name = "MODE")]
    pub pid: Option<String>,
    /// IPC namespace: host, private, shareable or none
    #[arg(long, value_name = "MODE")]
    pub ipc: Option<String>,
    /// UTS namespace: host
    #[arg(long, value_name = "MODE")]
    pub uts: Option<String>,
    /// User namespace: host
    #[arg(long, value_name = "MODE")]
    pub userns: Option<String>,
    /// Cgroup namespace: host or private
    #[arg(long, value_name = "MODE")]
    pub cgroupns: Option<String>,
    /// Size of /dev/shm
    #[arg(long, value_name = "SIZE")]
    pub shm_size: Option<String>,
    /// CPU weight relative to other containers (default 1024)
    #[arg(long, value_name = "N")]
    pub cpu_shares: Option<String>,
    /// CPUs that the containers may use, such as 0-2,4
    #[arg(long, value_name = "CPUS")]
    pub cpuset_cpus: Option<String>,
    /// NIS domain name of the containers
    #[arg(long, value_name = "NAME")]
    pub domainname: Option<String>,
    /// OCI runtime; tasks run only on nodes that have it
    #[arg(long, value_name = "NAME")]
    pub runtime: Option<String>,
    /// Platform of the image, such as linux/arm64; tasks run only on nodes that need no emulation
    #[arg(long, value_name = "PLATFORM")]
    pub platform: Option<String>,
    /// When nodes pull the image: always, missing or never (default: each node's setting)
    #[arg(long, value_name = "WHEN")]
    pub pull: Option<String>,
}

impl RunArgs {
    /// Whether nodes will not pull the image, given the labels that the containers have so far.
    pub fn never_pulls(&self, labels: &Labels) -> bool {
        let policy = self.pull.as_ref().or_else(|| labels.get(&label("pull")));
        policy.is_some_and(|policy| policy == "never")
    }
}

/// Converts a flag's value to its label value. Returns `None` if it selects the default.
///
/// # Errors
/// If the value is invalid.
pub fn value(flag: &str, text: &str) -> std::result::Result<Option<String>, String> {
    let value = match (flag, text.trim()) {
        (_, "") | ("privileged", "false") | ("gpus" | "cpu-shares", "0") => return Ok(None),
        ("shm-size", size) => match scalar::size(size)? {
            0 => return Ok(None),
            bytes => bytes.to_string(),
        },
        (_, text) => text.to_owned(),
    };
    RunOptions::default().set(flag, &value)?;
    Ok(Some(value))
}

/// Changes the labels of a container where a flag was given.
pub(super) fn apply(labels: &mut Labels, args: &RunArgs, edits: &Edits) -> Result<()> {
    let privileged = args.privileged.map(|is_on| is_on.to_string());
    let flags = [
        ("privileged", &privileged),
        ("gpus", &args.gpus),
        ("network-mode", &args.network_mode),
        ("pid", &args.pid),
        ("ipc", &args.ipc),
        ("uts", &args.uts),
        ("userns", &args.userns),
        ("cgroupns", &args.cgroupns),
        ("shm-size", &args.shm_size),
        ("cpu-shares", &args.cpu_shares),
        ("cpuset-cpus", &args.cpuset_cpus),
        ("domainname", &args.domainname),
        ("runtime", &args.runtime),
        ("platform", &args.platform),
        ("pull", &args.pull),
    ];

    for (flag, given) in flags {
        let Some(text) = given else { continue };
        match value(flag, text).map_err(|why| SpecError::flag(flag, text, why))? {
            Some(value) => labels.insert(label(flag), value),
            None => labels.remove(&label(flag)),
        };
    }

    edit_lists(labels, edits)
}

fn edit_lists(labels: &mut Labels, edits: &Edits) -> Result<()> {
    let edit = |list| Edit { list, edits };
    edit_lines(labels, "device", |devices| {
        edit(List::Device).items(
            devices,
            |device, name| device == name || device_target(device) == name,
            |device| device_target(device),
            |text| text.parse::<Device>().map(|_| vec![text.to_owned()]),
        )
    })?;

    edit_lines(labels, "device-cgroup-rule", |rules| {
        let check = |text: &str| match text.lines().count() {
            1 => RunOptions::default().set("device-cgroup-rule", text),
            _ => Err("expected one rule".to_owned()),
        };
        edit(List::DeviceRule).texts(rules, check)
    })?;

    edit_lines(labels, "security-opt", |options| {
        edit(List::Security).items(
            options,
            |option, name| {
                option.split('=').next() == Some(name)
                    || security_option(name).is_ok_and(|named| named == *option)
            },
            |option| security_subject(option).to_owned(),
            |text| security(text, read_file).map(|option| vec![option]),
        )
    })
}

fn edit_lines(
    labels: &mut Labels,
    flag: &str,
    edit: impl FnOnce(&mut Vec<String>) -> Result<()>,
) -> Result<()> {
    let key = label(flag);
    let lines = labels.get(&key).into_iter().flat_map(|text| text.lines());
    let before: Vec<_> = lines.map(str::to_owned).collect();
    let mut after = before.clone();
    edit(&mut after)?;
    // Rewrite the label only if its lines changed. Another client may have formatted it
    // differently, and reformatting it would change the spec and restart the tasks.
    if after != before {
        if after.is_empty() {
            labels.remove(&key)
        } else {
            labels.insert(key, after.join("\n"))
        };
    }
    Ok(())
}

fn device_target(text: &str) -> String {
    let device = text.parse::<Device>();
    device.map_or_else(|_| text.to_owned(), |device| device.target().to_owned())
}

/// Returns the key that is unique within a container: the option name or the SELinux label part.
fn security_subject(option: &str) -> &str {
    let end = if option.starts_with("label=") { ':' } else { '=' };
    option.split(end).next().unwrap_or(option)
}

/// A security option as it is stored. Nodes get the content of a seccomp profile, not its path.
///
/// # Errors
/// If the option is unknown, or the profile cannot be read.
pub fn security(
    text: &str,
    read: impl FnOnce(&str) -> std::result::Result<String, String>,
) -> std::result::Result<String, String> {
    let profile = match text.split_once(['=', ':']) {
        Some(("seccomp", "unconfined" | "builtin")) => return security_option(text),
        Some(("seccomp", json)) if json.starts_with('{') => json.to_owned(),
        Some(("seccomp", path)) => {
            read(path).map_err(|why| format!("cannot read {path}: {why}"))?
        }
        _ => return security_option(text),
    };
    let profile: serde_json::Value =
        serde_json::from_str(&profile).map_err(|why| format!("the profile is not JSON: {why}"))?;
    security_option(&format!("seccomp={profile}"))
}

fn read_file(path: &str) -> std::result::Result<String, String> {
    input::read_text(path).map_err(|error| error.to_string())
}
