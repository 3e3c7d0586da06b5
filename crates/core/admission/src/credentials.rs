//! Finds the credentials that a rollback would bring back, and keeps the current ones on request.
//!
//! An earlier password may have leaked, and the database that checks it does not return with it.

use std::collections::BTreeMap;

use cluster_state::State;
use types::container::{ConfigTarget, SecretReference};
use types::release::PROJECT_FILE_LABEL;
use types::{ContainerSpec, ServiceSpec, seed};

use super::{Effect, ServiceChange};

/// A name with one of these anywhere in it is that of a credential.
const NAME_PARTS: [&str; 6] = ["PASSWORD", "PASSWD", "PASSPHRASE", "SECRET", "TOKEN", "CREDENTIAL"];

/// So is a name with a word that ends in one of these, such as `DB_PASS` or `APIKEY`.
const WORD_ENDINGS: [&str; 8] = ["PASS", "PWD", "PW", "KEY", "KEYS", "SALT", "DSN", "AUTH"];

/// Returns an effect for each credential that the service gets from a rollback and lacks now, and
/// for each variable with one that it loses. A server may accept everybody without its password.
pub(super) fn returned(change: &ServiceChange<'_>) -> Vec<Effect> {
    let Some(new) = change.new.and_then(|spec| spec.task.container()) else {
        return Vec::new();
    };
    let old = change.old.and_then(|spec| spec.task.container());

    let current = old.map(variables).unwrap_or_default();
    let restored = variables(new);
    let returned_variables = restored
        .iter()
        .filter(|&(name, value)| current.get(name) != Some(value) && is_credential(name, value))
        .map(|(name, _)| Effect::VariableReturned((*name).to_owned()));
    let removed_variables = current
        .iter()
        .filter(|&(name, value)| !restored.contains_key(name) && is_credential(name, value))
        .map(|(name, _)| Effect::VariableRemoved((*name).to_owned()));

    let is_current = |secret: &SecretReference| {
        old.is_some_and(|old| old.secrets.iter().any(|other| other.secret_id == secret.secret_id))
    };
    let returned_secrets = new
        .secrets
        .iter()
        .filter(|secret| !seed::is_target(target_of(secret)) && !is_current(secret))
        .map(|secret| Effect::SecretReturned(secret.secret_name.clone()));

    returned_variables.chain(removed_variables).chain(returned_secrets).collect()
}

/// Gives `restored` the variables and secrets of `current`. Those that only `restored` has stay,
/// because its image may need them.
pub fn keep_current(state: &State, current: &ServiceSpec, restored: &mut ServiceSpec) {
    let (Some(current), Some(restored)) = (current.task.container(), restored.task.container_mut())
    else {
        return;
    };

    // The order stays the current one, so that a service with no other change keeps its tasks.
    let present = variables(current);
    restored.env.retain(|variable| !present.contains_key(split(variable).0));
    restored.env.splice(..0, current.env.iter().cloned());

    for secret in current.secrets.iter().filter(|secret| !seed::is_target(target_of(secret))) {
        let target = target_of(secret);
        let is_config = restored.configs.iter().any(
            |config| matches!(&config.target, ConfigTarget::File(file) if file.name == target),
        );

        if let Some(index) = restored.secrets.iter().position(|other| target_of(other) == target) {
            restored.secrets[index].secret_id = secret.secret_id;
            restored.secrets[index].secret_name.clone_from(&secret.secret_name);
        } else if !is_config && !is_project_file(state, secret) {
            restored.secrets.push(secret.clone());
        }
    }
}

/// A file of a bound directory belongs to the version of that directory.
fn is_project_file(state: &State, secret: &SecretReference) -> bool {
    let stored = state.secrets().get(secret.secret_id);
    stored.is_some_and(|stored| stored.spec.annotations.labels.contains_key(PROJECT_FILE_LABEL))
}

fn target_of(secret: &SecretReference) -> &str {
    secret.file.as_ref().map_or("", |file| &file.name)
}

/// Returns the values by name. As in a container, the last entry of a name counts.
fn variables(container: &ContainerSpec) -> BTreeMap<&str, &str> {
    container.env.iter().map(|variable| split(variable)).collect()
}

fn split(variable: &str) -> (&str, &str) {
    variable.split_once('=').unwrap_or((variable, ""))
}

fn is_credential(name: &str, value: &str) -> bool {
    let name = name.to_ascii_uppercase();
    let mut words = name.split(|character: char| !character.is_ascii_alphabetic());
    let is_named_so = NAME_PARTS.iter().any(|part| name.contains(part))
        || words.any(|word| WORD_ENDINGS.iter().any(|ending| word.ends_with(ending)));

    // A variable such as `POSTGRES_PASSWORD_FILE` holds only a path, and `USE_OAUTH` a switch.
    let is_setting = name.ends_with("_FILE") || ["true", "false"].contains(&value);
    (is_named_so && !is_setting) || has_password_in_url(value)
}

fn has_password_in_url(value: &str) -> bool {
    let login = value.split_once("://").and_then(|(_, rest)| rest.rsplit_once('@'));
    let user = login.and_then(|(login, _)| login.split_once(':'));
    user.is_some_and(|(user, _)| !user.contains('/'))
}

#[cfg(test)]
mod tests {
    use types::SecretId;
    use types::container::FileTarget;

    use super::*;

    /// Returns a spec with these variables, and with secrets of a version at a target.
    fn spec(variables: &[&str], secrets: &[(u8, &str)]) -> ServiceSpec {
        let to_reference = |(version, target): &(u8, &str)| SecretReference {
            secret_id: SecretId::random(&mut types::entropy::SeededEntropy::new((*version).into())),
            secret_name: format!("key.v{version}"),
            file: Some(FileTarget::named(*target)),
        };

        let mut spec = ServiceSpec::default();
        let container = spec.task.container_mut().unwrap();
        container.env = variables.iter().map(|variable| (*variable).to_owned()).collect();
        container.secrets = secrets.iter().map(to_reference).collect();
        spec
    }

    fn returning(old: Option<&ServiceSpec>, new: &ServiceSpec) -> Vec<Effect> {
        returned(&ServiceChange { name: "web", old, wanted: None, new: Some(new) })
    }

    #[test]
    fn a_credential_is_known_by_its_name_or_by_a_password_in_its_url() {
        for name in ["DB_PASSWORD", "PGPASSWORD", "db_pass", "MYSQL_PWD", "APIKEY", "S3_KEY2"] {
            assert!(is_credential(name, "x"), "{name}");
        }
        for name in ["MODE", "KEYBOARD", "PASSENGER_ENV", "AUTHOR", "DB_PASSWORD_FILE"] {
            assert!(!is_credential(name, "x"), "{name}");
        }

        assert!(!is_credential("CACHE_BYPASS", "true"));
        assert!(is_credential("DATABASE_URL", "postgres://shop:x@db/shop"));
        assert!(is_credential("CACHE", "redis://:a/b@cache"));
        assert!(!is_credential("DATABASE_URL", "postgres://shop@db:5432/shop"));
    }

    #[test]
    fn only_a_credential_that_changes_is_an_effect() {
        let archive = seed::ticket_target("shop_html");
        let current = spec(&["TOKEN=same", "DB_PASS=new", "MODE=new"], &[(2, "key")]);
        let earlier =
            spec(&["TOKEN=same", "DB_PASS=old", "MODE=old"], &[(1, "key"), (3, &archive)]);

        let expected = [
            Effect::VariableReturned("DB_PASS".to_owned()),
            Effect::SecretReturned("key.v1".to_owned()),
        ];
        assert_eq!(returning(Some(&current), &earlier), expected);
        assert!(returning(Some(&current), &current).is_empty());
        assert_eq!(
            returning(Some(&current), &spec(&["TOKEN=same"], &[])),
            [Effect::VariableRemoved("DB_PASS".to_owned())]
        );
        assert_eq!(returning(None, &earlier).len(), 3, "a removed service returns with all");
    }

    #[test]
    fn kept_variables_and_secrets_join_those_that_only_the_earlier_spec_has() {
        let current = spec(&["DB_PASS=new", "ADDED=1"], &[(2, "key"), (4, "added")]);
        let mut restored = spec(&["GONE=1", "DB_PASS=old"], &[(1, "key"), (3, "gone")]);

        keep_current(&State::default(), &current, &mut restored);

        let secrets = [(2, "key"), (3, "gone"), (4, "added")];
        assert_eq!(restored, spec(&["DB_PASS=new", "ADDED=1", "GONE=1"], &secrets));
    }
}
