//! Checks the settings of a source. They become arguments of programs that the leader runs.

use std::time::Duration;

use control_base::error::ControlError;
use types::git::{INTERVAL_DEFAULT, Settings, server_of};
use wire::swarm::v1 as pb;

use crate::Result;

const TEXT_BYTES_MAX: usize = 255;
const LIST_ITEMS_MAX: usize = 16;
const CERTIFICATES_BYTES_MAX: usize = 32 << 10;
const INTERVAL_MIN: Duration = Duration::from_secs(5);
const INTERVAL_MAX: Duration = Duration::from_secs(24 * 3_600);

fn invalid<T>(field: &str, why: &str) -> Result<T> {
    Err(ControlError::Argument(format!("invalid {field}: {why}")))
}

/// Returns the settings of a request in the form in which they are stored.
pub(super) fn checked(given: Option<&pb::GitSettings>) -> Result<Settings> {
    let mut settings = Settings::from(given.cloned().unwrap_or_default());
    server_of(&settings.url).or_else(|why| invalid("URL", why))?;
    if !is_branch(&settings.branch) {
        return invalid("branch", &format!("{:?} is not the name of a branch", settings.branch));
    }

    check_list("path", std::slice::from_ref(&settings.path), is_text)?;
    let parts = settings.path.split('/').filter(|part| !["", "."].contains(part));
    let parts: Vec<_> = parts.collect();
    if parts.contains(&"..") {
        return invalid("path", "it must be inside the repository");
    }
    settings.path = parts.join("/");

    let is_relative = |file: &str| is_word(file) && !file.starts_with('/');
    check_list("file", &settings.files, is_relative)?;
    check_list("env file", &settings.env_files, is_relative)?;
    check_list("profile", &settings.profiles, is_word)?;
    let is_pattern = |pattern: &str| is_branch(&pattern.replace('*', "x"));
    check_list("pattern of branches", &settings.preview_branches, is_pattern)?;

    if settings.interval.is_zero() {
        settings.interval = INTERVAL_DEFAULT;
    }
    if !(INTERVAL_MIN..=INTERVAL_MAX).contains(&settings.interval) {
        return invalid("interval", "it must be between 5 seconds and 24 hours");
    }
    check_certificates(&settings.ca_certificates)?;
    Ok(settings)
}

fn check_list(field: &str, items: &[String], is_valid: impl Fn(&str) -> bool) -> Result<()> {
    if items.len() > LIST_ITEMS_MAX {
        return invalid(field, &format!("a source can have {LIST_ITEMS_MAX}"));
    }
    match items.iter().find(|item| !is_valid(item)) {
        Some(item) => invalid(field, &format!("{item:?} cannot be used in a repository")),
        None => Ok(()),
    }
}

/// Viewers read the settings, so a file that also has a private key is refused.
fn check_certificates(pem: &str) -> Result<()> {
    let is_valid = pem.len() <= CERTIFICATES_BYTES_MAX
        && pem.contains("-----BEGIN CERTIFICATE-----")
        && !pem.contains("PRIVATE KEY")
        && !pem.contains('\0');
    if pem.is_empty() || is_valid {
        Ok(())
    } else {
        invalid("CA file", "expected up to 32 KiB of certificates in PEM, and no key")
    }
}

fn is_text(text: &str) -> bool {
    text.len() <= TEXT_BYTES_MAX && !text.chars().any(types::text::is_control)
}

fn is_word(text: &str) -> bool {
    is_text(text) && !text.is_empty() && !text.starts_with('-')
}

/// Returns whether Git could have a branch with this name, which is never a pattern.
pub(super) fn is_branch(name: &str) -> bool {
    is_word(name) && !name.contains([' ', '~', '^', ':', '?', '*', '[', '\\'])
}

/// Returns whether a branch matches a pattern, in which `*` stands for any text, slashes included.
pub(super) fn matches(pattern: &str, branch: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else {
        return pattern == branch;
    };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let Some(inner) = branch.strip_prefix(first).and_then(|rest| rest.strip_suffix(last)) else {
        return false;
    };

    let mut parts = middle.split('*');
    parts.try_fold(inner, |rest, part| rest.split_once(part).map(|(_, after)| after)).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given() -> pb::GitSettings {
        pb::GitSettings {
            url: "git@example.com:ops".to_owned(),
            branch: "main".to_owned(),
            ..pb::GitSettings::default()
        }
    }

    #[test]
    fn a_path_is_stored_in_one_form() {
        for (path, stored) in [("./shop/", "shop"), (".", ""), ("/a//b", "a/b")] {
            let settings = pb::GitSettings { path: path.to_owned(), ..given() };
            assert_eq!(checked(Some(&settings)).unwrap().path, stored);
        }
    }

    #[test]
    fn options_patterns_and_paths_of_the_manager_are_refused() {
        for settings in [
            pb::GitSettings { branch: "--all".to_owned(), ..given() },
            pb::GitSettings { branch: "v*".to_owned(), ..given() },
            pb::GitSettings { path: "a/../..".to_owned(), ..given() },
            pb::GitSettings { files: vec!["-".to_owned()], ..given() },
            pb::GitSettings { env_files: vec!["/etc/shop.env".to_owned()], ..given() },
            pb::GitSettings { interval_secs: 1, ..given() },
            pb::GitSettings { ca_certificates: "text".to_owned(), ..given() },
        ] {
            assert!(checked(Some(&settings)).is_err(), "{settings:?}");
        }
    }

    #[test]
    fn an_asterisk_stands_for_any_text() {
        for (pattern, branch, is_match) in [
            ("*", "a/b", true),
            ("feature/*", "feature/a/b", true),
            ("feature/*", "features", false),
            ("*-fix-*", "a-fix-b", true),
            ("*-fix-*", "a-fix", false),
            ("ab*ba", "aba", false),
            ("dev", "dev2", false),
        ] {
            assert_eq!(matches(pattern, branch), is_match, "{pattern} {branch}");
        }
    }
}
