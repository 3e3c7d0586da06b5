//! Fits the data of a stack to the cluster: the form of each mount, and on which node services that
//! share new volumes meet.
//!
//! Such services form a *group*. The leader chooses the group's *first node* when it checks the
//! plan, and the client writes that choice into a label of each new mount.

use compose::Stack;
use types::claim::{COPIES_LABEL, Copies, FIRST_NODE_LABEL, PIN_LABEL};
use wire::api::{Mount, ServiceSpec};

use crate::existing::Existing;
use crate::spec::container;
use crate::{Notes, Options, Result};

/// Decides the form of each mount, now that the deployed services are known.
pub(crate) fn place(stack: &mut Stack, existing: &Existing, notes: &mut Notes) -> Result<()> {
    stack.check_coverage()?;

    for warning in stack.place(&existing.specs())? {
        notes.warn(warning);
    }
    Ok(stack.check_backups()?)
}

/// Names the node of a service's group on its new mounts. A mount that the service already has
/// keeps its label, because a change would replace the tasks.
pub(crate) fn name_first_node(
    mounts: &mut [Mount],
    deployed: Option<&ServiceSpec>,
    first_node: Option<&str>,
    options: Options,
) {
    let old_mounts = deployed.and_then(container).map_or(&[][..], |container| &container.mounts);

    for mount in mounts {
        let waits_for_node = volume_label(mount, COPIES_LABEL) == Some(Copies::One.name())
            || (options.is_compose() && volume_label(mount, PIN_LABEL) == Some("true"));
        let node = match old_mounts.iter().find(|old| old.source == mount.source) {
            Some(old) => volume_label(old, FIRST_NODE_LABEL),
            None if waits_for_node => first_node,
            None => None,
        };

        if let Some(node) = node
            && let Some(volume) = &mut mount.volume_options
        {
            volume.labels.insert(FIRST_NODE_LABEL.to_owned(), node.to_owned());
        }
    }
}

fn volume_label<'a>(mount: &'a Mount, key: &str) -> Option<&'a str> {
    let labels = &mount.volume_options.as_ref()?.labels;
    labels.get(key).map(String::as_str)
}
