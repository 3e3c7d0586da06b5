//! Notices a deploy that changes only the settings of its project, such as `x-drill`.

use types::project_settings::ProjectSettings;
use wire::api::ServiceSpec;

use super::Step;

/// Returns whether the selected services already have the settings of the files, while the project
/// has others from a deploy of other services. `in_effect` is their checksum.
pub(super) fn differ(stack: &compose::Stack, steps: &[Step], in_effect: Option<u32>) -> bool {
    let Some(in_effect) = in_effect else {
        return false;
    };
    let wanted = settings_of(stack.services.iter().map(|service| &service.spec));

    // The leader takes the settings from the services, which `--no-recreate` may leave behind.
    let deployed = settings_of(steps.iter().filter_map(|step| step.before.as_ref()?.spec.as_ref()));
    !steps.is_empty() && deployed == wanted && wanted.checksum() != in_effect
}

fn settings_of<'a>(specs: impl Iterator<Item = &'a ServiceSpec>) -> ProjectSettings {
    ProjectSettings::from_services(
        specs.filter_map(|spec| Some(&spec.annotations.as_ref()?.labels)),
    )
}
