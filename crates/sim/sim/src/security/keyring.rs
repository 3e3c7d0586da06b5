//! A manager's data keys: the real key ring and key file, and which keys its data is encrypted with
//! (X6). A rotation takes the same steps as on a real node, one per call.

use invariants::{Verdict, Violation};
use seal::{Key, KeyId, KeyProtection, KeyRing};
use types::Cluster;

use crate::bugs::Bug;
use crate::script::rng::Rng;

/// The keys of one state directory.
#[derive(Debug, Default)]
pub(crate) struct Keyring {
    file: Option<Vec<u8>>,
    /// The keys that the running process has loaded.
    open: Option<LoadedKeys>,
    /// The keys that the stored data needs. `None` stands for plaintext.
    sealed: Vec<Option<KeyId>>,
    /// The latest encryption settings that the manager received and could store. The operator
    /// unlocks the manager with the key from these settings.
    due: KeyProtection,
    /// Data keys that an older key file reveals without the current unlock key.
    exposed: Vec<KeyId>,
    /// The number of data keys generated.
    generated: u64,
}

#[derive(Debug, Default)]
struct LoadedKeys {
    ring: KeyRing,
    /// The cluster object's version at the last reconciliation, and whether the manager led.
    followed: Option<(u64, bool)>,
    /// The key that all data was last re-encrypted with.
    copied: Option<Key>,
}

fn must(holds: bool, text: &str) -> Verdict {
    holds.then_some(()).ok_or_else(|| Violation::new("X6", text))
}

impl Keyring {
    /// Whether a process has to wait for the unlock key.
    pub(crate) fn is_locked(&self) -> bool {
        self.open.is_none() && self.file.as_deref().is_some_and(KeyRing::is_locked)
    }

    /// Returns the unlock key that the operator has.
    pub(crate) fn unlock_key(&self) -> Option<&Key> {
        self.due.unlock_key.as_ref()
    }

    /// Loads the key file with the operator's unlock key.
    ///
    /// # Errors
    /// Fails if the file does not open, or lacks a key that the data needs.
    pub(crate) fn open(&mut self, bug: Option<Bug>) -> Verdict {
        if self.open.is_none() {
            let key = self.unlock_key();
            let ring = match &self.file {
                Some(file) if bug != Some(Bug::StartLocked) || !self.is_locked() => {
                    KeyRing::decode(file, key)
                }
                _ => Some(KeyRing::default()),
            };
            must(ring.is_some(), "a manager does not open with the key that it heard of last")?;
            self.open = ring.map(|ring| LoadedKeys { ring, ..LoadedKeys::default() });
        }
        let has = |id: &KeyId| self.keys().iter().any(|key| key.id() == *id);
        let is_whole = self.sealed.iter().flatten().all(has);
        must(is_whole, "a manager runs without a key that its data needs")
    }

    /// Drops the loaded keys. Returns whether that interrupts a rotation.
    pub(crate) fn close(&mut self) -> bool {
        let open = self.open.take();
        open.is_some_and(|open| open.ring.resealing().is_some())
    }

    fn keys(&self) -> &[Key] {
        self.open.as_ref().map_or(&[], |open| open.ring.keys())
    }

    /// Records a log write with the current key.
    pub(crate) fn write(&mut self) {
        let key = self.keys().first().map(Key::id);
        if !self.sealed.contains(&key) {
            self.sealed.push(key);
        }
    }

    /// Adopts the cluster's encryption settings when joining or restoring.
    ///
    /// # Errors
    /// Fails if [`Self::open`] would fail after a restart.
    pub(crate) fn adopt(&mut self, cluster: &Cluster) -> Verdict {
        let Some(wanted) = KeyProtection::of(cluster) else {
            return Ok(());
        };
        let (has_data, fresh) = (!self.sealed.is_empty(), self.fresh());
        self.due = wanted.clone();
        self.change(|ring| ring.adopt(&wanted, has_data, || fresh))
    }

    /// Takes the next step towards the cluster's encryption settings.
    ///
    /// # Errors
    /// Fails if [`Self::open`] would fail after a restart.
    pub(crate) fn reconcile(
        &mut self,
        cluster: &Cluster,
        leads: bool,
        bug: Option<Bug>,
    ) -> Verdict {
        let Some(open) = &mut self.open else {
            return Ok(());
        };
        let latest = Some((cluster.meta.version, leads));
        if std::mem::replace(&mut open.followed, latest) != latest {
            return self.follow(cluster, leads, bug);
        }
        let Some(key) = open.ring.resealing().cloned() else {
            return Ok(());
        };
        if open.copied.as_ref() == Some(&key) || bug == Some(Bug::DropKeyEarly) {
            return self.change(|ring| ring.resealed(&key));
        }
        self.sealed = vec![Some(key.id())];
        open.copied = Some(key);
        Ok(())
    }

    fn follow(&mut self, cluster: &Cluster, leads: bool, bug: Option<Bug>) -> Verdict {
        let Some(wanted) = KeyProtection::of(cluster) else {
            return Ok(());
        };
        if wanted.version > self.due.version {
            self.due = wanted.clone();
        }
        let kept = self.keys().first().cloned();
        let kept = kept.filter(|_| bug == Some(Bug::KeepDataKey));
        let (has_data, fresh) = (!self.sealed.is_empty(), kept.unwrap_or_else(|| self.fresh()));
        let leads = leads || bug == Some(Bug::FollowOldTables);
        self.change(|ring| ring.reconcile(&wanted, leads, has_data, || fresh))
    }

    fn fresh(&mut self) -> Key {
        self.generated += 1;
        Key::draw(&mut Rng::new(self.generated))
    }

    /// Replaces the key file, and checks that the manager could restart with it.
    fn change(&mut self, change: impl FnOnce(KeyRing) -> KeyRing) -> Verdict {
        let Some(mut open) = self.open.take() else {
            return Ok(());
        };
        let ring = change(open.ring.clone());
        if ring != open.ring {
            self.file = Some(ring.encode());
        }
        if ring.unlock_key() != open.ring.unlock_key() {
            self.exposed = open.ring.keys().iter().map(Key::id).collect();
        }
        let verdict = self.open(None);
        open.ring = ring;
        self.open = Some(open);
        verdict
    }

    /// X6: after convergence, the cluster's unlock key is necessary and sufficient to read the
    /// disk.
    pub(crate) fn at_rest(&self, cluster: &Cluster) -> Verdict {
        let Some(KeyProtection { unlock_key, .. }) = KeyProtection::of(cluster) else {
            return Ok(());
        };
        let file = self.file.as_deref().unwrap_or_default();
        let ring = KeyRing::decode(file, unlock_key.as_ref());
        must(ring.is_some(), "a manager does not open with the cluster's key")?;
        let is_done = matches!(self.keys(), [key] if self.sealed == [Some(key.id())]);
        must(is_done, "a change of keys does not end")?;
        let is_exposed = self.keys().iter().any(|key| self.exposed.contains(&key.id()));
        let is_safe = unlock_key.is_none() || !is_exposed;
        must(is_safe, "a locked manager's data opens with an older file of keys")
    }
}
