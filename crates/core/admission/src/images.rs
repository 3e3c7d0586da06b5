//! Finds the changes that start an earlier image on data that a later one has written.

use cluster_state::State;
use control_base::lookup::service_named;
use types::service::UpdateState;
use volume_claims::applications::can_return;
use volume_claims::upgrades::{changes_image_on_data, image_of, is_older_version};
use volume_claims::writers;

use super::{Effect, ServiceChange, former_writers};

/// Returns the downgrade that a change makes.
pub(super) fn downgrade(
    before: &State,
    after: &State,
    change: &ServiceChange<'_>,
) -> Option<Effect> {
    let new = change.new.filter(|spec| !spec.mode.is_job())?;
    let written_by = match (writers::last(after, new), change.old) {
        (Some(writer), _) => writer.image.as_str(),
        // The data has no record, so only the specs can tell.
        (None, Some(old)) if changes_image_on_data(before, old, new) => image_of(old),
        (None, Some(_)) => return None,
        (None, None) => {
            return former_writers::had_later_image(after, new).then_some(Effect::ImageDowngraded);
        }
    };
    let is_untouched = service_named(before, change.name)
        .is_some_and(|service| can_return(before, service, image_of(new), written_by));
    if is_untouched || written_by == image_of(new) {
        return None;
    }

    let update = service_named(after, change.name)?.update_status.as_ref();
    let is_rollback = update.is_some_and(|status| status.state == UpdateState::RollbackStarted);
    let is_earlier = is_older_version(image_of(new), written_by)
        || (is_rollback && !is_older_version(written_by, image_of(new)));
    is_earlier.then_some(Effect::ImageDowngraded)
}
