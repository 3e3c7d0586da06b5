//! Likely mistakes that Docker accepts. They are accepted here too, with a warning.

use types::ServiceSpec;
use types::network::SYSCTLS_OPTION;
use types::task::PlacementPreference::Spread;

use crate::problem::Check;
use crate::task::is_known_spread;

pub(crate) fn warn(check: &mut Check, spec: &ServiceSpec) {
    let env = spec.task.container().into_iter().flat_map(|container| &container.env);
    for (index, entry) in env.enumerate() {
        let name = entry.split('=').next().unwrap_or_default();
        // The name is not quoted: without `=`, it may be a secret that was split by mistake.
        check.require(
            !name.contains(char::is_whitespace),
            format_args!("task.container.env[{index}]"),
            "the name contains white space, so shells cannot read the variable",
        );
    }

    let preferences = spec.task.placement.iter().flat_map(|placement| &placement.preferences);
    for (index, Spread { descriptor }) in preferences.enumerate() {
        check.require(
            is_known_spread(descriptor),
            format_args!("task.placement.preferences[{index}]"),
            format_args!("{descriptor:?} is ignored, use node.labels.NAME"),
        );
    }

    for (index, network) in spec.attachments().iter().enumerate() {
        for key in network.driver_attachment_opts.keys() {
            check.require(
                key == SYSCTLS_OPTION || key == types::static_address::PREFERRED_OPTION,
                format_args!("task.networks[{index}].driver_attachment_opts"),
                format_args!("{key:?} is ignored; only {SYSCTLS_OPTION} has an effect"),
            );
        }
    }
}
