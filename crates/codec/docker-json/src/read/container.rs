//! Parses the nested messages of a container spec. `container_spec` has the top-level fields.

use serde_json::Value;
use wire::api::container_spec::{DnsConfig, Ulimit};
use wire::api::mount::bind_options::Propagation;
use wire::api::mount::{self, Consistency};
use wire::api::privileges::app_armor_opts::AppArmorMode;
use wire::api::privileges::credential_spec::Source;
use wire::api::privileges::seccomp_opts::SeccompMode;
use wire::api::{self, config_reference, privileges, secret_reference};

use super::{Json, Result, from_json};

from_json! {
    DnsConfig => |j| Self {
        nameservers: j.get("Nameservers")?,
        search: j.get("Search")?,
        options: j.get("Options")?,
    };
    Ulimit => |j| Self { name: j.get("Name")?, soft: j.get("Soft")?, hard: j.get("Hard")? };
    api::HealthConfig => |j| Self {
        test: j.get("Test")?,
        interval: j.nonempty("Interval")?,
        timeout: j.nonempty("Timeout")?,
        retries: j.get("Retries")?,
        start_period: j.nonempty("StartPeriod")?,
        start_interval: j.nonempty("StartInterval")?,
    };

    api::Privileges => |j| Self {
        credential_spec: j.nonempty("CredentialSpec")?,
        selinux_context: j.nonempty("SELinuxContext")?,
        seccomp: j.get("Seccomp")?,
        apparmor: j.get("AppArmor")?,
        no_new_privileges: j.get("NoNewPrivileges")?,
    };
    privileges::CredentialSpec => |j| Self { source: credential_source(j)? };
    privileges::SeLinuxContext => |j| Self {
        disable: j.get("Disable")?,
        user: j.get("User")?,
        role: j.get("Role")?,
        r#type: j.get("Type")?,
        level: j.get("Level")?,
    };
    privileges::SeccompOpts => |j| Self {
        mode: j.enum_value("Mode", SeccompMode::Default, SeccompMode::as_str_name)?,
        profile: j.bytes("Profile")?,
    };
    privileges::AppArmorOpts => |j| Self {
        mode: j.enum_value("Mode", AppArmorMode::Default, AppArmorMode::as_str_name)?,
    };

    api::Mount => |j| Self {
        r#type: mount_type(j)?,
        source: j.get("Source")?,
        target: j.get("Target")?,
        readonly: j.get("ReadOnly")?,
        consistency: j.enum_value("Consistency", Consistency::Default, Consistency::as_str_name)?,
        bind_options: j.get("BindOptions")?,
        volume_options: j.nonempty("VolumeOptions")?,
        tmpfs_options: j.nonempty("TmpfsOptions")?,
    };
    mount::BindOptions => |j| Self {
        propagation: j.enum_value("Propagation", Propagation::Rprivate, Propagation::as_str_name)?,
        nonrecursive: j.get("NonRecursive")?,
        createmountpoint: j.get("CreateMountpoint")?,
        readonlynonrecursive: j.get("ReadOnlyNonRecursive")?,
        readonlyforcerecursive: j.get("ReadOnlyForceRecursive")?,
    };
    mount::VolumeOptions => |j| Self {
        nocopy: j.get("NoCopy")?,
        labels: j.get("Labels")?,
        driver_config: j.nonempty("DriverConfig")?,
        subpath: j.get("Subpath")?,
    };
    mount::TmpfsOptions => |j| Self {
        size_bytes: j.get("SizeBytes")?,
        mode: j.get("Mode")?,
        options: tmpfs_options(j)?,
    };

    api::FileTarget => |j| Self {
        name: j.get("Name")?,
        uid: j.get("UID")?,
        gid: j.get("GID")?,
        mode: j.get("Mode")?,
    };
    api::SecretReference => |j| Self {
        secret_id: j.get("SecretID")?,
        secret_name: j.get("SecretName")?,
        target: j.get::<Option<_>>("File")?.map(secret_reference::Target::File),
    };
    api::ConfigReference => |j| Self {
        config_id: j.get("ConfigID")?,
        config_name: j.get("ConfigName")?,
        target: Some(match (j.get("File")?, j.object("Runtime")?) {
            (Some(file), None) => config_reference::Target::File(file),
            (None, Some(_)) => config_reference::Target::Runtime(api::RuntimeTarget {}),
            _ => return Err(j.invalid("give one of File and Runtime")),
        }),
    };
}

fn credential_source(json: &Json<'_>) -> Result<Option<Source>> {
    let sources = [
        json.nonempty("File")?.map(Source::File),
        json.nonempty("Registry")?.map(Source::Registry),
        json.nonempty("Config")?.map(Source::Config),
    ];
    let mut given = sources.into_iter().flatten();
    match (given.next(), given.next()) {
        (source, None) => Ok(source),
        _ => Err(json.invalid("give one of File, Registry and Config")),
    }
}

fn mount_type(json: &Json<'_>) -> Result<i32> {
    let given = json.get::<String>("Type")?.to_lowercase();
    json.refuse(given == "image", "Type", "mounts of images")?;
    json.refuse(given == "cluster", "Type", "cluster volumes (CSI)")?;
    json.enum_value("Type", mount::Type::Bind, mount::Type::as_str_name)
}

/// Parses the list of tmpfs options, and returns it as a JSON string, which is how SwarmKit stores
/// it.
fn tmpfs_options(json: &Json<'_>) -> Result<String> {
    let options = json.nonempty::<Vec<Vec<String>>>("Options")?;
    Ok(options.map_or_else(String::new, |list| Value::from(list).to_string()))
}
