//! Finds the upgrades of a database that nothing could undo, because no snapshot can begin and the
//! data has no fresh backup.

use cluster_state::State;
use types::members::is_member;
use types::{Capability, Claim, ServiceSpec};
use volume_claims::co_writers::newest_release;
use volume_claims::databases::is_database;
use volume_claims::upgrades::image_of;
use volume_claims::writers;
use volume_claims::writers::required::{has_data, has_fresh_backup, wants_snapshots};

use super::{Effect, ServiceChange, left_data};

/// Returns the effect of such an upgrade. A snapshot that can begin is required instead.
pub(super) fn impossible(before: &State, change: &ServiceChange<'_>) -> Option<Effect> {
    let new = change.new.filter(|spec| is_single_database(spec) && wants_snapshots(spec))?;
    let writer = writers::last(before, new).map(|writer| writer.image.as_str());
    let written_by = writer.or(change.old.map(image_of))?;
    if change.old.map(image_of) == Some(image_of(new)) || is_same_version(written_by, image_of(new))
    {
        return None;
    }

    let volumes = left_data::written_volumes(before, Some(new));
    let mut claims: Vec<&Claim> = Vec::new();
    for volume in &volumes {
        claims.extend(before.claims_of(volume).map(|claim| &**claim));
    }
    claims.retain(|claim| has_data(before, claim));
    if claims.iter().all(|claim| has_fresh_backup(before, &claim.volume, claim.slot)) {
        return None;
    }

    let lacks_snapshots = |claim: &&&Claim| {
        before.nodes().get(claim.node).is_none_or(|node| !node.has(Capability::LocalSnapshots))
    };
    let node = claims.iter().find(lacks_snapshots).map(|claim| before.node_name(claim.node));
    let is_impossible = node.is_some() || newest_release(before, new).is_none();
    is_impossible.then_some(Effect::SnapshotImpossible { node })
}

/// The data of a set is never captured, and a job with the image of a database is its client.
fn is_single_database(spec: &ServiceSpec) -> bool {
    is_database(spec) && !is_member(spec) && !spec.mode.is_job()
}

/// Whether two images are the same, or builds of one tag that names a version, such as `17`.
fn is_same_version(left: &str, right: &str) -> bool {
    let name = without_digest(left);
    let tag = name.rsplit_once(':').map_or("", |(_, tag)| tag);
    let names_version = !tag.contains('/') && tag.starts_with(|c: char| c.is_ascii_digit());

    // An image without a digest is whatever its node has under the tag.
    let may_be_same = left == right || left == name || right == name;
    name == without_digest(right) && (names_version || may_be_same)
}

fn without_digest(image: &str) -> &str {
    image.split_once('@').map_or(image, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_tag_with_a_number_promises_the_same_version() {
        for (left, right, expected) in [
            ("postgres:17@sha256:a", "postgres:17@sha256:b", true),
            ("postgres:17@sha256:a", "postgres:18@sha256:b", false),
            ("postgres:latest@sha256:a", "postgres:latest@sha256:b", false),
            ("postgres:latest@sha256:a", "postgres:latest@sha256:a", true),
            ("postgres:latest", "postgres:latest@sha256:b", true),
            ("hub:5000/postgres@sha256:a", "hub:5000/postgres@sha256:b", false),
        ] {
            assert_eq!(is_same_version(left, right), expected, "{left} {right}");
        }
    }
}
