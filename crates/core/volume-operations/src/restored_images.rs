//! Brings the record of writers back with restored data, and compares it with the services.

use cluster_state::State;
use types::operation::OperationKind;
use types::writer::{ServiceImage, Writer, last_images};
use types::{Operation, image};
use volume_claims::upgrades::image_of;

/// Returns the record of the data that a restore has put in place. It is empty if the backup is of
/// an earlier release.
pub(crate) fn record(view: &State, restore: &Operation) -> Vec<Writer> {
    let images = match restore.as_snapshot_restore() {
        Some(_) => of_local_snapshot(view, restore).unwrap_or_default(),
        None => of_backup(restore).to_vec(),
    };
    images.into_iter().map(|image| image.restored_at(view.time())).collect()
}

fn of_backup(restore: &Operation) -> &[ServiceImage] {
    match restore.outcome.snapshots.first() {
        Some(backup) => &backup.images,
        None => &[],
    }
}

/// A local snapshot has one list of images for all its volumes, so the claim tells which of those
/// services write to this one.
fn of_local_snapshot(view: &State, restore: &Operation) -> Option<Vec<ServiceImage>> {
    let snapshot = view.operations().get(restore.as_snapshot_restore()?.snapshot)?.as_snapshot()?;
    let claim = view.claim(&restore.volume, restore.slot)?;

    let in_snapshot = |ServiceImage { service, .. }| {
        let image = snapshot.images.get(&service)?.clone();
        Some(ServiceImage { service, image })
    };
    let images = last_images(&claim.writers).into_iter().filter_map(in_snapshot);
    Some(images.filter(ServiceImage::is_valid).collect())
}

/// Returns the warning for a restored backup on which a service starts a different image from the
/// one that has written it.
pub(crate) fn warning(view: &State, restore: &Operation) -> Option<String> {
    if !matches!(&restore.work, OperationKind::Restore(work) if work.source == restore.volume) {
        return None;
    }

    let difference = |written: &ServiceImage| {
        let service = view.services().by_name(&written.service).next()?;
        let current = image_of(&service.spec);
        (current != written.image).then(|| describe(written, current))
    };
    let differences: Vec<_> = of_backup(restore).iter().filter_map(difference).collect();

    (!differences.is_empty()).then(|| {
        format!(
            "{}\nhint: if a service cannot use the data, deploy the image that wrote it, or \
             restore another backup",
            differences.join("; ")
        )
    })
}

fn describe(written: &ServiceImage, current: &str) -> String {
    let service = &written.service;
    let before = image::short_name(&written.image);
    let now = image::short_name(current);
    if before == now {
        format!(
            "the restored data was written by another version of {before} than service {service} \
             runs"
        )
    } else {
        format!("the restored data was written by {before}, but service {service} runs {now}")
    }
}
