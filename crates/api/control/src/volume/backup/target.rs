//! Backup targets, and the passwords of their repositories.

use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::hmac;
use cluster_state::{Action, Draft, Key, Kind, State};
use types::backup::{self, Retention};
use types::claim::is_volume_name;
use types::operation::OperationKind;
use types::{Annotations, Entropy, Meta, SecretBytes, Target, TargetId};
use wire::swarm::v1 as pb;

use super::{Result, invalid, parse_volume_name, refuse};
use crate::crud;
use crate::error::ControlError;

const TARGETS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 63;

/// Maximum length of a location, a password or a credential.
const VALUE_BYTES_MAX: usize = 4_096;

const CRON_DEFAULT: &str = "0 3 * * *";

/// The variables that restic may be given. The first two are required for S3: without them, restic
/// would use the identity of the machine that it runs on.
const CREDENTIALS: [&str; 4] =
    ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_DEFAULT_REGION"];

fn find_target<'a>(state: &'a State, name: &str) -> Result<&'a Arc<Target>> {
    state.target(name).ok_or_else(|| ControlError::not_found(Kind::Target, name))
}

/// Adds a backup target, which is unconfirmed until an update confirms it. An unconfirmed target of
/// the same name is replaced. Its password is kept unless the request has one, because an earlier
/// check of the target may already have created a repository with that password.
pub fn add_target(
    draft: &mut Draft,
    request: &pb::AddTargetRequest,
    entropy: &mut dyn Entropy,
) -> Result<()> {
    let state = draft.state().clone();
    let name = &request.name;
    if !is_volume_name(name) || name.len() > NAME_BYTES_MAX {
        return invalid(format!(
            "invalid target name {name:?}; use up to {NAME_BYTES_MAX} letters, digits, dots, \
             dashes and underscores"
        ));
    }

    let existing = state.target(name);
    if existing.is_some_and(|existing| existing.is_confirmed) {
        let text = format!("backup target {name:?} already exists");
        return Err(ControlError::Exists(text));
    }
    if existing.is_none() && state.targets().len() >= TARGETS_MAX {
        return invalid(format!("a cluster can have {TARGETS_MAX} backup targets"));
    }

    let password = if !request.password.is_empty() {
        SecretBytes::new(&request.password[..])
    } else if let Some(existing) = existing {
        existing.password.clone()
    } else {
        SecretBytes::new(format!("{:032x}", entropy.next_u128()).into_bytes())
    };
    check_value("the password", &password)?;

    let defaults = Target {
        id: TargetId::random(entropy),
        meta: Meta::default(),
        annotations: Annotations::named(name),
        location: parse_location(&request.location)?,
        credentials: BTreeMap::new(),
        password,
        cron: CRON_DEFAULT.to_owned(),
        check_cron: String::new(),
        time_zone: String::new(),
        retention: Retention::default(),
        floor: Some(Retention::FLOOR_DEFAULT),
        has_cluster_state: true,
        is_confirmed: false,
        is_read_only: false,
        default_since: types::Timestamp::ZERO,
    };
    let target = apply_changes(defaults, request.settings.clone().unwrap_or_default())?;

    if let Some(existing) = existing {
        crud::run(draft, Action::Remove(Key::Target(existing.id)))?;
    }
    crud::run(draft, Action::Create(target.into()))
}

fn parse_location(text: &str) -> Result<String> {
    let text = text.trim().trim_end_matches('/');
    let is_plain = text.len() <= VALUE_BYTES_MAX && !text.contains(char::is_control);
    let Some(url) = text.strip_prefix("s3:") else {
        return if is_plain && text.starts_with('/') {
            Ok(text.to_owned())
        } else {
            invalid("the location must be s3:URL/BUCKET or an absolute path".to_owned())
        };
    };

    let rest = ["https://", "http://"].iter().find_map(|scheme| url.strip_prefix(scheme));
    let (host, path) = rest.unwrap_or(url).split_once('/').unwrap_or_default();
    if host.contains('@') {
        let cause = "the location must not contain credentials".to_owned();
        return refuse(cause, "pass them with --credentials-file");
    }

    if is_plain && !host.is_empty() && !path.is_empty() && !url.contains([' ', '?', '#']) {
        Ok(text.to_owned())
    } else {
        invalid(
            "an S3 location names a server and a bucket, such as \
             s3:https://s3.example.com/BUCKET"
                .to_owned(),
        )
    }
}

/// Checks that a password or credential can be passed to restic in an environment variable.
fn check_value(what: &str, value: &SecretBytes) -> Result<()> {
    let text = std::str::from_utf8(value.expose()).unwrap_or_default();
    if !text.is_empty() && text.len() <= VALUE_BYTES_MAX && !text.contains(char::is_control) {
        Ok(())
    } else {
        invalid(format!("{what} must be one line of 1 to {VALUE_BYTES_MAX} bytes"))
    }
}

/// Returns the target with the changed settings, if the result is valid.
fn apply_changes(mut target: Target, changes: pb::TargetChanges) -> Result<Target> {
    if !changes.credentials.is_empty() {
        target.credentials = wire::operation::read_credentials(&changes.credentials);
    }
    if let Some(text) = changes.retention {
        target.retention =
            text.parse().or_else(|why| invalid(format!("invalid retention: {why}")))?;
    }
    if let Some(text) = changes.floor {
        target.floor = parse_floor(&text)?;
    }
    target.cron = changes.cron.unwrap_or(target.cron);
    target.check_cron = changes.check_cron.unwrap_or(target.check_cron);
    target.time_zone = changes.time_zone.unwrap_or(target.time_zone);
    target.has_cluster_state = changes.has_cluster_state.unwrap_or(target.has_cluster_state);
    target.is_read_only = changes.read_only.unwrap_or(target.is_read_only);

    check_schedules(&target)?;
    check_credentials(&target)?;
    Ok(target)
}

fn parse_floor(text: &str) -> Result<Option<Retention>> {
    if text.trim() == "0" {
        return Ok(None);
    }

    text.parse().map(Some).or_else(|why| invalid(format!("invalid floor: {why}; use 0 for none")))
}

fn check_schedules(target: &Target) -> Result<()> {
    volume_operations::calendar(&target.cron, &target.time_zone).map_err(ControlError::Argument)?;
    if let Some(cron) = target.check_schedule() {
        volume_operations::calendar(cron, &target.time_zone)
            .or_else(|why| invalid(format!("invalid schedule of checks: {why}")))?;
    }
    Ok(())
}

fn check_credentials(target: &Target) -> Result<()> {
    for (name, value) in &target.credentials {
        if !CREDENTIALS.contains(&name.as_str()) {
            let known = CREDENTIALS.join(", ");
            return invalid(format!("the credentials can only set {known}"));
        }
        check_value(name, value)?;
    }

    let [key_id, secret_key, ..] = CREDENTIALS;
    for name in [key_id, secret_key] {
        if target.location.starts_with("s3:") && !target.credentials.contains_key(name) {
            return refuse(
                format!("an S3 target needs {name}"),
                "put it in a file as NAME=VALUE, and pass that with --credentials-file",
            );
        }
    }
    Ok(())
}

/// Changes the settings of a target. Its location and its password never change.
pub fn update_target(draft: &mut Draft, request: &pb::UpdateTargetRequest) -> Result<()> {
    let stored = Target::clone(find_target(draft.state(), &request.name)?);
    let mut target = apply_changes(stored, request.settings.clone().unwrap_or_default())?;
    target.is_confirmed |= request.confirm;
    crud::run(draft, Action::Update(target.into()))
}

/// Removes a target that is not in use.
pub fn remove_target(draft: &mut Draft, name: &str) -> Result<()> {
    let state = draft.state().clone();
    let target = find_target(&state, name)?;

    let users = volume_operations::users_of(&state, name);
    if target.is_confirmed
        && let Some(service) = users.first()
    {
        let cause = format!("service {service} backs up a volume to it");
        return refuse(cause, "remove x-backup from the volume first");
    }

    let operations = state.operations().iter();
    for active in operations.filter(|one| one.is_active() && one.target == target.name()) {
        // A listing changes nothing, and takes minutes if the target is dead.
        if active.work == OperationKind::List {
            let cancel = volume_operations::cancel(&state, active).map_err(super::refused)?;
            crud::run(draft, cancel)?;
            continue;
        }

        // These start after each release, at times that the user does not expect.
        if !active.is_scheduled_state_backup() {
            let cause = format!("{} {} uses it", active.work.name(), active.id);
            return refuse(cause, "wait for the operation, or cancel it");
        }
        crud::run(draft, Action::Remove(Key::Operation(active.id)))?;
    }

    crud::run(draft, Action::Remove(Key::Target(target.id)))
}

/// The targets by name, without their credentials and passwords.
pub fn list_targets(state: &State) -> pb::ListTargetsResponse {
    let mut targets: Vec<_> =
        state.targets().iter().map(|target| wire::operation::public_settings(target)).collect();
    targets.sort_by(|a, b| a.name.cmp(&b.name));
    pb::ListTargetsResponse { targets }
}

/// Returns the recovery kit, unless no target gets the backups that it is meant to lead to.
pub fn kit(state: &State) -> Result<pb::GetKitResponse> {
    if !state.targets().iter().any(|target| target.gets_cluster_state()) {
        return refuse(
            "no backup target gets the cluster state".to_owned(),
            "add a target with `swarmctl backup target add NAME LOCATION`, or change one that is \
             not read-only with `swarmctl backup target update NAME --cluster-state`",
        );
    }
    Ok(pb::GetKitResponse { text: wire::kit::Kit::of(state).write() })
}

/// The address and the password of one repository.
pub fn repository(state: &State, request: &pb::GetRepositoryRequest) -> Result<pb::Repository> {
    let target = find_target(state, &request.target)?;
    let volume = parse_volume_name(&request.volume)?.unwrap_or_default();
    Ok(repository_of(target, &volume, request.slot.max(1)))
}

/// Returns the address and password of a volume's repository, or of the cluster state's if `volume`
/// is empty.
///
/// A volume's password is the HMAC-SHA256 of the repository's path, keyed with the target's
/// password. So a node that learns one volume's password cannot open other repositories.
pub(super) fn repository_of(target: &Target, volume: &str, slot: u64) -> pb::Repository {
    let path = backup::repository(volume, slot);
    let secret = target.password.expose();

    let password = if volume.is_empty() {
        String::from_utf8_lossy(secret).into_owned()
    } else {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), path.as_bytes());
        hex::encode(tag)
    };

    pb::Repository { address: format!("{}/{path}", target.location), password }
}
