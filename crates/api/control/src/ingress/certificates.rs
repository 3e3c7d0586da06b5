//! Schedules the certificate orders of routed hosts, and stores their results.
//!
//! The caller takes a step from [`schedule`], performs it, and commits its result before it takes
//! the next. So an order and its key are committed before the CA issues anything, and a new leader
//! completes the same order.

use std::time::Duration;

use cluster_state::{Action, Draft, Key, State};
use ingress_routes::certificate::is_private;
use types::ingress::{Attempts, HostCertificate, Ingress, IssuedCertificate};
use types::{Annotations, CertificateId, Entropy, Meta, SecretBytes, Timestamp};

use super::table::is_entry;
use super::{Result, hosts};
use crate::crud;
use crate::error::ControlError;

/// Pauses after failures, in minutes. Let's Encrypt allows five failures for a host in an hour.
const BACKOFF_MINUTES: [u64; 4] = [1, 4, 16, 60];

/// After this many failures, which take about a day, the pause is [`SLOW_PAUSE`].
const HOURLY_FAILURES_MAX: u32 = 27;

/// Let's Encrypt pauses a host after 1,152 consecutive failures, and forgives one a day. With two
/// attempts a day, that takes three years.
const SLOW_PAUSE: Duration = Duration::from_secs(12 * 60 * 60);

/// Pause after a failure that was not the host's fault, such as a CA that could not be reached.
const TRANSIENT_PAUSE: Duration = Duration::from_secs(15);

/// The longest pause that a CA may ask for.
const PAUSE_MAX: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// An order that has failed this often is dropped, even if each failure looked temporary.
const RESUMPTIONS_MAX: u32 = 8;

/// Who signs the certificate of a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// The local CA.
    Local,
    /// The ACME CA.
    Acme,
}

/// What the leader does next for a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Signs a certificate with the local CA.
    IssueLocally,
    /// Creates the account at the ACME CA.
    Register,
    /// Places an order, for which the CA issues nothing yet.
    Place,
    /// Has the CA validate the stored order, and fetches its certificate.
    Complete {
        /// The URL of the order.
        url: String,
        /// The private key of the certificate.
        key: SecretBytes,
    },
}

/// Returns the issuer for a host without a certificate secret, or why it has none.
pub(super) fn source(ingress: &Ingress, host: &str) -> std::result::Result<Source, &'static str> {
    if is_private(host) {
        Ok(Source::Local)
    } else if host.starts_with('*') {
        Err("a wildcard needs a certificate from a secret")
    } else if !host.contains('.') {
        Err("no CA signs a name without a domain; use one that ends in .internal")
    } else if ingress.settings.acme_directory.is_empty() {
        Err("ACME is off; enable the ingress with --acme-email")
    } else {
        Ok(Source::Acme)
    }
}

/// Returns the certificate record of a host.
pub fn row<'a>(state: &'a State, host: &str) -> Option<&'a HostCertificate> {
    state
        .host_certificates()
        .by_name(host)
        .next()
        .map(AsRef::as_ref)
}

/// When a certificate is to be replaced: after two thirds of its life, or when the CA has changed.
fn renewal(issued: &IssuedCertificate, directory: &str) -> Timestamp {
    match issued.directory == directory {
        true => issued.at.plus(issued.not_after.since(issued.at) / 3 * 2),
        false => Timestamp::ZERO,
    }
}

fn step(ingress: &Ingress, source: Source, row: Option<&HostCertificate>) -> Step {
    let attempts = row.map(|row| &row.attempts);
    match (source, attempts.filter(|a| !a.order_url.is_empty())) {
        (Source::Local, _) => Step::IssueLocally,
        _ if ingress.account.is_empty() => Step::Register,
        (Source::Acme, None) => Step::Place,
        (Source::Acme, Some(begun)) => Step::Complete {
            url: begun.order_url.clone(),
            key: begun.order_key.clone(),
        },
    }
}

/// The hosts that need a new certificate, each with its next step and the time from which to take
/// it. `state` must be committed.
pub fn schedule(state: &State) -> Vec<(Timestamp, String, Step)> {
    let Some(ingress) = state.enabled_ingress() else {
        return Vec::new();
    };
    // Use ACME only while an entry node has a proxy. An unanswered challenge would count against
    // the CA's limit on failures.
    let can_answer = state.proxies().iter().any(|proxy| {
        let node = state.nodes().get(proxy.id);
        !proxy.fingerprint.is_empty() && node.is_some_and(|node| is_entry(ingress, node))
    });
    let automatic = hosts(state)
        .into_iter()
        .filter(|(_, secret)| secret.is_none());
    let due = automatic.filter_map(|(host, _)| {
        let source = source(ingress, host).ok()?;
        let directory = match source {
            Source::Local => "",
            Source::Acme if can_answer => &ingress.settings.acme_directory,
            Source::Acme => return None,
        };
        let row = row(state, host);
        let at = row.map_or(Timestamp::ZERO, |row| {
            let renewal = row.issued.as_ref().map(|issued| renewal(issued, directory));
            renewal.unwrap_or_default().max(row.attempts.next)
        });
        Some((at, host.to_owned(), step(ingress, source, row)))
    });
    let mut due: Vec<_> = due.collect();
    due.sort_by_key(|(at, ..)| *at);
    due
}

/// Returns the records to delete: unused proxies, and expired certificates without a route.
pub fn obsolete(state: &State, now: Timestamp) -> Vec<Key> {
    let hosts = hosts(state);
    let certificates = state.host_certificates().iter().filter(|row| {
        let is_valid = row
            .issued
            .as_ref()
            .is_some_and(|issued| issued.not_after > now);
        !is_valid && !hosts.contains_key(row.annotations.name.as_str())
    });
    let is_on = state.enabled_ingress().is_some();
    let proxies = state
        .proxies()
        .iter()
        .filter(|p| !is_on || !state.nodes().contains(p.id));
    let keys = certificates.map(|row| Key::HostCertificate(row.id));
    keys.chain(proxies.map(|proxy| Key::Proxy(proxy.id)))
        .collect()
}

/// Stores the result of [`Step::Place`].
pub fn placed(row: &mut HostCertificate, url: String, key: SecretBytes) {
    (row.attempts.order_url, row.attempts.order_key) = (url, key);
}

/// Stores a new certificate, and clears the host's order and failure count.
pub fn obtained(row: &mut HostCertificate, issued: IssuedCertificate) {
    (row.issued, row.attempts) = (Some(issued), Attempts::default());
}

/// Returns a host's attempts after one more failure, with the time of the next attempt. After a
/// transient failure the order is kept, unless it has failed too often.
pub fn failed(
    before: &Attempts,
    error: String,
    (is_transient, retry_after): (bool, Option<Duration>),
    now: Timestamp,
) -> Attempts {
    let step = (before.failures as usize).min(BACKOFF_MINUTES.len() - 1);
    let backoff = Duration::from_secs(60 * BACKOFF_MINUTES[step]);
    let pause = match is_transient {
        true => TRANSIENT_PAUSE
            .saturating_mul(1 << before.failures.min(8))
            .min(backoff),
        false if before.failures >= HOURLY_FAILURES_MAX => SLOW_PAUSE,
        false => backoff,
    };
    let keeps_order = is_transient && before.failures % RESUMPTIONS_MAX != RESUMPTIONS_MAX - 1;
    Attempts {
        failures: before.failures.saturating_add(1),
        error,
        next: now.plus(pause.max(retry_after.unwrap_or_default()).min(PAUSE_MAX)),
        ..if keeps_order {
            before.clone()
        } else {
            Attempts::default()
        }
    }
}

/// Edits the ingress. Fails if its settings have changed since the caller read `seen`.
pub fn edit_ingress(
    draft: &mut Draft,
    seen: &Ingress,
    edit: impl FnOnce(&mut Ingress),
) -> Result<()> {
    let mut ingress = unchanged(draft.state(), seen)?.clone();
    edit(&mut ingress);
    crud::run(draft, Action::Update(ingress.into()))
}

/// Edits or creates a host's certificate record. Fails if the ingress settings have changed since
/// the caller read `seen`.
pub fn edit_host(
    draft: &mut Draft,
    (seen, host): (&Ingress, &str),
    entropy: &mut dyn Entropy,
    edit: impl FnOnce(&mut HostCertificate),
) -> Result<()> {
    unchanged(draft.state(), seen)?;
    if let Some(mut known) = row(draft.state(), host).cloned() {
        edit(&mut known);
        return crud::run(draft, Action::Update(known.into()));
    }
    let mut new = HostCertificate {
        id: CertificateId::random(entropy),
        meta: Meta::default(),
        annotations: Annotations::named(host),
        issued: None,
        attempts: Attempts::default(),
    };
    edit(&mut new);
    crud::run(draft, Action::Create(new.into()))
}

fn unchanged<'a>(state: &'a State, seen: &Ingress) -> Result<&'a Ingress> {
    let same = state.ingress().filter(|now| now.settings == seen.settings);
    let changed = || ControlError::Precondition("the ingress has changed".to_owned());
    same.map(AsRef::as_ref).ok_or_else(changed)
}
