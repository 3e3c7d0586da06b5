//! The owners of the project files that services get as configs and secrets.
//!
//! Two people's checkouts of one commit have different owners. That must replace no task, so a file
//! that has not changed keeps the owner with which it is deployed.

use std::collections::BTreeSet;

use compose::{BoundFile, FileKind, Stack};
use types::seed::Owner;
use wire::api::{ContainerSpec, FileTarget, config_reference, secret_reference};

use crate::existing::Existing;
use crate::files::Files;
use crate::spec::{container, container_mut};
use crate::{Notes, Options, Result};

/// A container's reference to a config or secret.
struct Reference<'a> {
    kind: FileKind,
    name: &'a str,
    id: &'a str,
    file: &'a mut FileTarget,
}

fn reference_at<'a>(container: &'a mut ContainerSpec, target: &str) -> Option<Reference<'a>> {
    let secrets = container.secrets.iter_mut().filter_map(|secret| {
        let secret_reference::Target::File(file) = secret.target.as_mut()?;
        Some(Reference {
            kind: FileKind::Secret,
            name: &secret.secret_name,
            id: &secret.secret_id,
            file,
        })
    });
    let configs = container.configs.iter_mut().filter_map(|config| {
        let config_reference::Target::File(file) = config.target.as_mut()? else { return None };
        Some(Reference {
            kind: FileKind::Config,
            name: &config.config_name,
            id: &config.config_id,
            file,
        })
    });
    secrets.chain(configs).find(|reference| reference.file.name == target)
}

fn owner_of(file: &FileTarget) -> Option<Owner> {
    Some(Owner { uid: file.uid.parse().ok()?, gid: file.gid.parse().ok()?, mode: file.mode })
}

/// Whether a file with the deployed content keeps the deployed owner.
fn keeps_owner(file: &BoundFile, deployed: Owner, new: Owner) -> bool {
    let locks_out = |owner| file.obstacle(owner).is_some_and(|obstacle| obstacle.is_certain());
    let is_repair = locks_out(deployed) && !locks_out(new);
    file.has_incidental_owner && deployed.mode == new.mode && !is_repair
}

/// Says that a private file keeps its owner. Nothing tells a repair for the user of an image from a
/// colleague's checkout.
pub(crate) fn describe_kept_owner(shown: &str) -> String {
    format!("{shown} keeps its deployed owner; --force-recreate applies today's")
}

/// Gives unchanged files their deployed owners, and warns of files that a service cannot read.
pub(crate) fn settle(
    stack: &mut Stack,
    existing: &Existing,
    files: &Files,
    options: Options,
    notes: &mut Notes,
) -> Result<()> {
    let mut warned = BTreeSet::new();
    for service in &mut stack.services {
        let before = existing.spec(&service.name).and_then(container);
        let mut before = before.cloned().unwrap_or_default();
        let next = container_mut(&mut service.spec)?;

        for file in stack.bound_files.iter().filter(|file| file.service == service.name) {
            let Some(new) = reference_at(next, &file.target) else { continue };
            let Some(mut owner) = owner_of(new.file) else { continue };
            let id = files.id(new.kind, new.name);
            let deployed = reference_at(&mut before, &file.target)
                .filter(|old| id == Some(old.id))
                .and_then(|old| owner_of(old.file));

            if let Some(deployed) = deployed
                && !options.force
                && keeps_owner(file, deployed, owner)
            {
                if deployed != owner && file.owners.may_matter(owner.mode) {
                    notes.say(describe_kept_owner(&file.shown));
                }
                owner = deployed;
                new.file.uid = owner.uid.to_string();
                new.file.gid = owner.gid.to_string();
            }

            // A suspicion is worth one warning, and a service's first file stands for the rest.
            if let Some(obstacle) = file.obstacle(owner)
                && (obstacle.is_certain() || deployed != Some(owner))
                && warned.insert(&file.service)
            {
                notes.warn(obstacle.describe(&file.shown));
            }
        }
    }
    Ok(())
}
