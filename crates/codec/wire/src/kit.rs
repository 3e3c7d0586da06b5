//! The recovery kit: the file that leads to a cluster's backups after the loss of every machine.
//!
//! ```text
//! swarmd-kit 1
//! cluster="ID"
//! unlock-key="KEY"           only with autolock
//! target="NAME"              this line and the next three kinds are repeated for each target
//! location="LOCATION"
//! password="PASSWORD"
//! credential="NAME=VALUE"
//! checksum="CRC-32C"
//! ```
//!
//! People keep it in password managers, so the checksum ignores comments, empty lines, indentation
//! and line endings. No value has a line break, so nothing is escaped. The module `repair` undoes
//! what else such programs do to a text.

mod repair;

use std::collections::BTreeMap;

use cluster_state::State;
use seal::Key;
use types::{SecretBytes, Target};

const BACKUP_MAGIC: &str = "swarmd-backup ";
const MAGIC: &str = "swarmd-kit";
const FIRST_LINE: &str = "swarmd-kit 1";
const TITLE: &str = "# Recovery kit of a swarmd cluster";

const PREAMBLE: &str = "\
#
# KEEP THIS FILE SECRET, AND AWAY FROM THE CLUSTER. Whoever has it and can reach a target can read
# every secret and every backed-up volume, act as a manager, and delete the backups.
#
# It has no data. To restore the cluster on new machines, follow \"Recover from the loss of every
# machine\" in the manual. Write it again after you change a target or the unlock key.
";

/// The content of a kit.
#[derive(Debug, Clone)]
pub struct Kit {
    /// The ID of the cluster, which is the origin of the snapshots of its state.
    pub cluster: String,
    /// The key that encrypts those snapshots, if the cluster has autolock.
    pub unlock_key: Option<Key>,
    /// The targets, by name.
    pub targets: Vec<KitTarget>,
}

/// What is needed to open a backup target.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KitTarget {
    /// Its name.
    pub name: String,
    /// `s3:URL` or an absolute path.
    pub location: String,
    /// The password of the repository of the cluster state.
    pub password: SecretBytes,
    /// Environment variables with which restic reaches the location.
    pub credentials: BTreeMap<String, SecretBytes>,
}

/// Why a kit cannot be read. The message quotes no line, because that may hold a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KitError {
    /// Lines are missing or changed.
    #[error("the kit is cut short or damaged, or was edited; take another copy of it")]
    Damaged,
    /// It is intact, but has an unknown format or key.
    #[error("the kit was written by a newer version of swarmd; restore it with that one")]
    Newer,
    /// The text has kits that differ, as a thread of e-mails may.
    #[error("the file has several different kits; keep only the newest one in it")]
    Several,
}

impl From<&Target> for KitTarget {
    fn from(target: &Target) -> Self {
        Self {
            name: target.name().to_owned(),
            location: target.location.clone(),
            password: target.password.clone(),
            credentials: target.credentials.clone(),
        }
    }
}

impl Kit {
    /// Returns the kit of a cluster, which has all its confirmed targets.
    pub fn of(state: &State) -> Self {
        let confirmed = state.targets().iter().filter(|target| target.is_confirmed);
        let mut targets: Vec<_> = confirmed.map(|target| KitTarget::from(&**target)).collect();
        targets.sort_by(|a, b| a.name.cmp(&b.name));

        Self {
            cluster: state.cluster().map(|cluster| cluster.id.to_string()).unwrap_or_default(),
            unlock_key: state.cluster().and_then(|cluster| seal::unlock_key(cluster)),
            targets,
        }
    }

    /// Whether a text is meant to be a kit, even if it is damaged.
    pub fn is_in(text: &str) -> bool {
        let has_mark = || [MAGIC, TITLE, "checksum=\""].iter().any(|mark| text.contains(mark));
        !text.starts_with(BACKUP_MAGIC) && (has_mark() || repair::read(text).is_ok())
    }

    /// Returns the text of the file.
    pub fn write(&self) -> String {
        let lines = self.lines();
        let body = lines.join("\n");
        format!("{TITLE}\n{PREAMBLE}{body}\n{}\n", checksum_line(&body))
    }

    /// Whether two kits give access to the same backups in the same way.
    pub fn is_same_as(&self, other: &Self) -> bool {
        self.lines() == other.lines()
    }

    /// Parses a text that contains a kit, also if it was wrapped, quoted or escaped.
    ///
    /// # Errors
    /// If it is damaged, has an unknown format, or has several kits.
    pub fn read(text: &str) -> Result<Self, KitError> {
        match Self::read_unchanged(text) {
            Err(KitError::Damaged) => repair::read(text),
            result => result,
        }
    }

    fn read_unchanged(text: &str) -> Result<Self, KitError> {
        let is_content = |line: &&str| !line.is_empty() && !line.starts_with('#');
        let mut lines: Vec<_> = trimmed_lines(text).filter(is_content).collect();

        // The checksum comes first, so that damage is not mistaken for a newer format.
        let last = lines.pop().ok_or(KitError::Damaged)?;
        if last != checksum_line(&lines.join("\n")) {
            return Err(KitError::Damaged);
        }
        let Some((&FIRST_LINE, settings)) = lines.split_first() else {
            return Err(KitError::Newer);
        };

        let mut kit = Self { cluster: String::new(), unlock_key: None, targets: Vec::new() };
        for line in settings {
            kit.set(line).ok_or(KitError::Newer)?;
        }
        Ok(kit)
    }

    fn set(&mut self, line: &str) -> Option<()> {
        let (key, quoted) = line.split_once('=')?;
        let value = quoted.strip_prefix('"')?.strip_suffix('"')?;

        match key {
            "cluster" => value.clone_into(&mut self.cluster),
            "unlock-key" => self.unlock_key = Some(value.parse().ok()?),
            "target" => {
                self.targets.push(KitTarget { name: value.to_owned(), ..KitTarget::default() });
            }
            "location" => value.clone_into(&mut self.targets.last_mut()?.location),
            "password" => self.targets.last_mut()?.password = SecretBytes::new(value.as_bytes()),
            "credential" => {
                let (name, secret) = value.split_once('=')?;
                let credentials = &mut self.targets.last_mut()?.credentials;
                credentials.insert(name.to_owned(), SecretBytes::new(secret.as_bytes()));
            }
            _ => return None,
        }
        Some(())
    }

    fn lines(&self) -> Vec<String> {
        let text = |secret: &SecretBytes| String::from_utf8_lossy(secret.expose()).into_owned();

        let mut lines = vec![FIRST_LINE.to_owned(), setting("cluster", &self.cluster)];
        if let Some(key) = &self.unlock_key {
            lines.push(setting("unlock-key", &key.expose_text()));
        }
        for target in &self.targets {
            lines.push(setting("target", &target.name));
            lines.push(setting("location", &target.location));
            lines.push(setting("password", &text(&target.password)));
            for (name, value) in &target.credentials {
                lines.push(setting("credential", &format!("{name}={}", text(value))));
            }
        }
        lines
    }
}

fn trimmed_lines(text: &str) -> impl Iterator<Item = &str> {
    text.split(['\n', '\r']).map(str::trim)
}

fn setting(key: &str, value: &str) -> String {
    format!("{key}=\"{value}\"")
}

fn checksum_line(body: &str) -> String {
    setting("checksum", &format!("{:08x}", crc32c::crc32c(body.as_bytes())))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn kit(secret: &str) -> Kit {
        let secret = SecretBytes::new(secret.as_bytes());
        let target = |name: &str| KitTarget {
            name: name.to_owned(),
            location: format!("s3:https://s3.example.com/{name}"),
            password: secret.clone(),
            credentials: [("AWS_ACCESS_KEY_ID".to_owned(), secret.clone())].into(),
        };
        Kit {
            cluster: "c1".to_owned(),
            unlock_key: Some(Key::generate()),
            targets: vec![target("a"), target("b")],
        }
    }

    #[test]
    fn a_kit_that_lacks_or_changes_any_line_is_damaged() {
        let kit = kit("s3cret");
        let text = kit.write();
        for line in kit.lines().into_iter().chain(text.lines().last().map(str::to_owned)) {
            let mut inside = line.clone();
            inside.insert(line.len() - 1, 'x');
            for changed in [String::new(), format!("{line}x"), inside] {
                let damaged = text.replacen(&line, &changed, 1);
                assert!(Kit::is_in(&damaged));
                assert_eq!(Kit::read(&damaged).err(), Some(KitError::Damaged), "{line}");
            }
        }
    }

    #[test]
    fn an_intact_kit_of_another_format_is_newer() {
        for body in ["swarmd-kit 2", "swarmd-kit 1\nlater=\"x\""] {
            let text = format!("{body}\n{}", checksum_line(body));
            assert_eq!(Kit::read(&text).err(), Some(KitError::Newer));
        }
    }

    #[test]
    fn a_backup_that_contains_a_kit_is_not_one() {
        assert!(!Kit::is_in(&format!("swarmd-backup 1\n{}", kit("a").write())));
        assert!(!Kit::is_in(""));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(31), ..<_>::default() })]

        #[test]
        fn a_kit_survives_the_ways_in_which_people_store_it(
            secret in "[ \"#=\\\\a-zé]{1,20}",
            start in "(# a note\n)?",
            line_end in " ?(\n|\r\n|\r|\n\n)[ \t]?",
        ) {
            let kit = kit(&secret);
            let stored = format!("{start}{}", kit.write().replace('\n', &line_end));
            prop_assert!(Kit::is_in(&stored));

            let read = Kit::read(&stored).unwrap();
            prop_assert!(read.is_same_as(&kit));
            prop_assert_eq!(read.targets, kit.targets);
        }
    }
}
