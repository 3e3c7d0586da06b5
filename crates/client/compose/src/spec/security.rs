//! `security_opt` and `credential_spec`.

use wire::api::privileges::app_armor_opts::AppArmorMode;
use wire::api::privileges::seccomp_opts::SeccompMode;
use wire::api::privileges::{AppArmorOpts, SeccompOpts};

use super::files::{FileKind, name_in_cluster};
use super::service::Builder;
use crate::error::Result;
use crate::field::Field;

pub(super) fn options(b: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    let context = b.context;
    let privileges = b.container.privileges.get_or_insert_default();
    for item in value.items() {
        let text = item.text()?;
        let (name, value) = text.split_once(['=', ':']).unwrap_or((&text, "true"));
        match (name, value.split_once(':').unwrap_or((value, ""))) {
            ("no-new-privileges", ("true" | "false", "")) => {
                privileges.no_new_privileges = value == "true"
            }
            ("apparmor", ("unconfined", "")) => {
                let mode = AppArmorMode::Disabled.into();
                privileges.apparmor = Some(AppArmorOpts { mode });
            }
            ("apparmor", ("docker-default", "")) => {}
            ("seccomp", _) => {
                let (mode, profile) = match value {
                    "unconfined" => (SeccompMode::Unconfined, Vec::new()),
                    "builtin" => (SeccompMode::Default, Vec::new()),
                    path => {
                        let profile = context.host.text(&context.project.path(&item, path)?);
                        let unreadable = |why| item.fail(format!("cannot read {path}: {why}"));
                        (
                            SeccompMode::Custom,
                            profile.or_else(unreadable)?.into_bytes(),
                        )
                    }
                };
                privileges.seccomp = Some(SeccompOpts {
                    mode: mode.into(),
                    profile,
                });
            }
            ("label", (part @ ("disable" | "user" | "role" | "type" | "level"), text)) => {
                let label = privileges.selinux_context.get_or_insert_default();
                match part {
                    "user" => label.user = text.to_owned(),
                    "role" => label.role = text.to_owned(),
                    "type" => label.r#type = text.to_owned(),
                    "level" => label.level = text.to_owned(),
                    _ => label.disable = true,
                }
            }
            _ => context.refuse(
                &item,
                "use no-new-privileges, seccomp, label or apparmor=unconfined",
            ),
        }
    }
    Ok(())
}

pub(super) fn credentials(b: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    for (kind, value) in value.map()? {
        let source = match kind {
            "config" => name_in_cluster(b.context, FileKind::Config, &value.text()?, &value)?,
            "file" | "registry" => value.text()?,
            _ => return value.fail("unknown key"),
        };
        let spec = format!("{kind}://{source}");
        b.flag("credential-spec", &spec);
        b.args.container.credential_spec = Some(spec);
    }
    Ok(())
}
