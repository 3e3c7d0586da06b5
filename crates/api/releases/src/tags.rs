//! Points the tags of stored images back after a rollback. Otherwise the next deploy that builds
//! nothing would ship the image that was just rolled back.

use std::collections::BTreeSet;

use cluster_state::{Action, Draft};
use control::image::{builds, meaning};
use control_base::crud;
use types::image::ImageKind;
use types::release::Release;
use types::{ServiceSpec, StoredImage};

use super::editor::Editor;
use super::{Result, image_of};

/// Gives the images of `wanted` their names back. A name stays where it is if one of `kept` uses
/// that image, or if no release of the stack does, as after a later push.
pub(super) fn restore(
    editor: &mut Editor<'_>,
    release: &Release,
    wanted: Vec<&ServiceSpec>,
    kept: &[&ServiceSpec],
) {
    let before = editor.draft.state().clone();
    let releases = before.releases_of(release.stack());
    let specs = releases.iter().flat_map(|release| release.specs());
    let mut movable: BTreeSet<_> = specs.map(|spec| image_of(spec)).collect();
    movable.retain(|image| !kept.iter().any(|spec| image_of(spec) == *image));

    let wanted: BTreeSet<_> = wanted.into_iter().map(image_of).collect();
    for reference in wanted.iter().filter(|reference| types::image::is_stored(reference)) {
        let state = editor.draft.state().clone();
        let Some(old) = control_base::lookup::image_named(&state, reference) else {
            continue;
        };

        // The image that has the tag now hands it back.
        if let Some(new) = meaning::of(&state, release.stack(), &old.manifest.name).image()
            && !wanted.contains(new.reference().as_str())
            && movable.contains(new.reference().as_str())
            && editor.principal.may_push(&state, &old.manifest).is_ok()
        {
            // Both records have just been read from the draft, so the updates cannot fail.
            let _moved = move_tag(&mut editor.draft, release.stack(), new, old);
        }
    }
}

/// Moves the project's own tag, so that the rollback changes nothing for other projects.
fn move_tag(draft: &mut Draft, project: &str, from: &StoredImage, to: &StoredImage) -> Result<()> {
    let is_unattributed = from.kind == ImageKind::Tagged && !from.is_explicit;
    if !is_unattributed || !from.builds.is_empty() || !to.builds.is_empty() {
        return builds::point_tag(draft, project, to.clone());
    }

    // Stored by 0.5.0 or earlier, a build has the shared tag. It must not stay on the image that
    // has failed.
    for (image, kind) in [(from, ImageKind::Untagged), (to, ImageKind::Tagged)] {
        let image = StoredImage { kind, ..image.clone() };
        crud::run(draft, Action::Update(image.into()))?;
    }
    Ok(())
}
