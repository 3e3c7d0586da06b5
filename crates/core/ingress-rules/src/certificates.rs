//! Schedules the certificate orders of routed hosts, and stores their results.
//!
//! The caller takes a step from [`schedule`], performs it, and commits its result before it takes
//! the next. So an order and its key are committed before the CA issues anything, and a new leader
//! completes the same order.
//!
//! ```text
//! ACME:      Register ─> Place ─> Complete ─> AskForAdvice (until renewal) ─> Place …
//! local CA:  IssueLocally
//! ```
//!
//! See `design/ingress.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_state::{Action, Draft, Key, State};
use control_base::crud;
use control_base::error::ControlError;
use ingress_entry::eligibility::is_entry;
use ingress_entry::records;
use ingress_routes::certificate::is_private;
use types::ingress::{Attempts, HostCertificate, Ingress, IssuedCertificate};
use types::route::Challenge;
use types::{Annotations, CertificateId, Entropy, Meta, SecretBytes, Timestamp};

use super::{CLOCK_SKEW_MAX, Result, all_routes, console, hosts};
use crate::certificate_secrets::names_local_ca;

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

/// How long a provider is given to serve the records that the cluster has written.
const DNS_PROPAGATION_TIME: Duration = Duration::from_secs(10);

/// The limits of the pause before a CA is asked for renewal information again (RFC 9773, 4.3.2).
const ADVICE_PAUSE_MIN: Duration = Duration::from_secs(60);
const ADVICE_PAUSE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// A certificate is kept for this long, or a tenth of its life, whatever the CA advises. A faulty
/// CA could otherwise cause an endless series of orders.
const KEPT_TIME: Duration = Duration::from_secs(60 * 60);

/// Who signs the certificate of a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// The local CA.
    Local,
    /// The ACME CA.
    Acme(Challenge),
}

/// What the leader does next for a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Signs a certificate with the local CA.
    IssueLocally,
    /// Creates the account at the ACME CA.
    Register,
    /// Places an order, for which the CA issues nothing yet.
    Place(Challenge),
    /// Has the CA validate the stored order, and fetches its certificate.
    Complete {
        /// The URL of the order.
        url: String,
        /// The private key of the certificate.
        key: SecretBytes,
        /// How the CA validates the host.
        challenge: Challenge,
    },
    /// Asks the CA when it wants the certificate to be renewed.
    AskForAdvice,
}

/// What the routes of a host say about its automatic certificate.
#[derive(Debug, Clone, Copy, Default)]
pub struct Wish {
    is_local: bool,
    challenge: Option<Challenge>,
}

/// Returns the wishes of the hosts that have any.
pub fn wishes(state: &State) -> BTreeMap<&str, Wish> {
    let routes =
        all_routes(state).map(|(_, route)| (&route.host, &route.certificate, route.challenge));
    let console =
        console::published(state).map(|console| (&console.host, &console.certificate, None));

    let mut wishes = BTreeMap::<_, Wish>::new();
    for (host, certificate, challenge) in routes.chain(console) {
        let is_local = certificate.iter().any(|name| names_local_ca(state, name));
        if is_local || challenge.is_some() {
            let wish = wishes.entry(host.as_str()).or_default();
            wish.is_local |= is_local;
            // DNS-01 works wherever HTTP-01 does, so it wins if two routes disagree.
            if wish.challenge != Some(Challenge::Dns) {
                wish.challenge = challenge.or(wish.challenge);
            }
        }
    }
    wishes
}

/// Returns the issuer for a host without a certificate secret, or why it has none.
pub fn source(
    ingress: &Ingress,
    host: &str,
    wish: Wish,
) -> std::result::Result<Source, &'static str> {
    let is_wildcard = host.starts_with('*');
    let is_preferred = ingress.zone_of(host).is_some_and(|zone| zone.prefers_dns_challenge);
    let default = if is_preferred { Challenge::Dns } else { Challenge::Http };
    let challenge = if is_wildcard { Challenge::Dns } else { wish.challenge.unwrap_or(default) };

    // A host outside the zones may have a CNAME record that leads into one.
    let lacks_zone = challenge == Challenge::Dns && ingress.dns_zones.is_empty();
    if is_private(host) || wish.is_local {
        Ok(Source::Local)
    } else if lacks_zone && is_wildcard {
        Err("a wildcard needs a certificate from a secret, or a DNS zone")
    } else if !host.contains('.') {
        Err("no CA signs a name without a domain; use one that ends in .internal")
    } else if ingress.settings.acme_directory.is_empty() {
        Err("ACME is off; enable the ingress with --acme-email")
    } else if lacks_zone {
        Err("challenge=dns needs a DNS zone")
    } else {
        Ok(Source::Acme(challenge))
    }
}

/// Returns the certificate record of a host.
pub fn row<'a>(state: &'a State, host: &str) -> Option<&'a HostCertificate> {
    state.host_certificates().by_name(host).next().map(AsRef::as_ref)
}

/// When a certificate is to be replaced: when the CA advises it, or after two thirds of its life.
/// It is replaced at once if the CA has changed.
fn renewal_time(issued: &IssuedCertificate, directory: &str, now: Timestamp) -> Timestamp {
    // The local CA takes its dates from the leader's clock, which may have been ahead.
    let is_from_future = directory.is_empty() && issued.at.since(now) > CLOCK_SKEW_MAX;
    if issued.directory != directory || is_from_future {
        Timestamp::ZERO
    } else if issued.advice.renew_at.is_set() {
        issued.advice.renew_at
    } else {
        issued.at.plus(issued.not_after.since(issued.at) / 3 * 2)
    }
}

fn next_order_step(ingress: &Ingress, source: Source, row: Option<&HostCertificate>) -> Step {
    let Source::Acme(challenge) = source else {
        return Step::IssueLocally;
    };
    if ingress.account.is_empty() {
        return Step::Register;
    }

    match row.map(|row| &row.attempts).filter(|attempts| !attempts.order_url.is_empty()) {
        Some(begun) => {
            Step::Complete { url: begun.order_url.clone(), key: begun.order_key.clone(), challenge }
        }
        None => Step::Place(challenge),
    }
}

/// Returns the time from which the CA can find a host's entry nodes, or `None` while the cluster is
/// about to create the host's records. A CA that asks too early caches their absence.
fn resolvable_at(
    state: &State,
    ingress: &Ingress,
    host: &str,
    now: Timestamp,
) -> Option<Timestamp> {
    if records::is_pending(state, host) {
        return None;
    }

    let changed_at = ingress
        .managed_name(host)
        .map(|name| name.changed_at)
        .filter(|time| time.since(now) <= CLOCK_SKEW_MAX);
    Some(changed_at.map_or(Timestamp::ZERO, |time| time.plus(DNS_PROPAGATION_TIME)))
}

/// The hosts with an automatic certificate, each with its next step and the time from which to take
/// it. `state` must be committed.
pub fn schedule(state: &State, now: Timestamp) -> Vec<(Timestamp, String, Step)> {
    let Some(ingress) = state.enabled_ingress() else {
        return Vec::new();
    };

    // Use HTTP-01 only while an entry node has a proxy. An unanswered challenge would count against
    // the CA's limit on failures.
    let can_answer = state.proxies().iter().any(|proxy| {
        let node = state.nodes().get(proxy.id);
        !proxy.fingerprint.is_empty() && node.is_some_and(|node| is_entry(ingress, node))
    });

    let wishes = wishes(state);
    let plain = super::plain_hosts(state);
    let automatic =
        hosts(state).into_iter().filter(|(host, secret)| secret.is_none() && !plain.contains(host));

    let planner = Planner { state, ingress, can_answer, now };
    let mut steps = Vec::new();
    for (host, _) in automatic {
        if let Some(planned) = planner.plan(host, wishes.get(host).copied().unwrap_or_default()) {
            steps.push((planned.due, host.to_owned(), planned.step));
        }
    }
    steps.sort_by_key(|(due, ..)| *due);
    steps
}

struct PlannedStep {
    due: Timestamp,
    step: Step,
}

struct Planner<'a> {
    state: &'a State,
    ingress: &'a Ingress,
    /// Whether an entry node can answer an HTTP-01 challenge.
    can_answer: bool,
    now: Timestamp,
}

impl Planner<'_> {
    /// Returns the next step for a host, or `None` while it cannot get a certificate.
    fn plan(&self, host: &str, wish: Wish) -> Option<PlannedStep> {
        let Self { state, ingress, can_answer, now } = *self;
        let source = source(ingress, host, wish).ok()?;
        let earliest = match source {
            Source::Local | Source::Acme(Challenge::Dns) => Timestamp::ZERO,
            Source::Acme(Challenge::Http) if can_answer => {
                resolvable_at(state, ingress, host, now)?
            }
            Source::Acme(Challenge::Http) => return None,
        };

        let is_acme = source != Source::Local;
        // The certificates of the local CA are stored with an empty ACME directory.
        let directory = if is_acme { ingress.settings.acme_directory.as_str() } else { "" };
        let row = row(state, host);
        let issued = row.and_then(|row| row.issued.as_ref());
        let renewal = issued.map_or(Timestamp::ZERO, |issued| renewal_time(issued, directory, now));

        // Until the renewal is due, the CA may advise a different time for it.
        if is_acme
            && let Some(issued) = issued
            && now.max(issued.advice.next_check) < renewal
        {
            return Some(PlannedStep { due: issued.advice.next_check, step: Step::AskForAdvice });
        }

        let retry = row.map_or(Timestamp::ZERO, |row| row.attempts.next);
        Some(PlannedStep {
            due: renewal.max(retry).max(earliest),
            step: next_order_step(ingress, source, row),
        })
    }
}

/// Returns the records to delete: unused proxies, and expired certificates without a route.
pub fn obsolete(state: &State, now: Timestamp) -> Vec<Key> {
    let hosts = hosts(state);
    let certificates = state.host_certificates().iter().filter(|row| {
        let is_valid = row.issued.as_ref().is_some_and(|issued| issued.not_after > now);
        !is_valid && !hosts.contains_key(row.annotations.name.as_str())
    });

    let is_enabled = state.enabled_ingress().is_some();
    let proxies =
        state.proxies().iter().filter(|proxy| !is_enabled || !state.nodes().contains(proxy.id));

    let keys = certificates.map(|row| Key::HostCertificate(row.id));
    keys.chain(proxies.map(|proxy| Key::Proxy(proxy.id))).collect()
}

/// Stores the result of [`Step::Place`].
pub fn placed(row: &mut HostCertificate, url: String, key: SecretBytes) {
    row.attempts.order_url = url;
    row.attempts.order_key = key;
    row.attempts.validation_requested_at = Timestamp::ZERO;
}

/// Returns how long a validation that some leader has requested may still be under way.
pub fn validation_delay(attempts: &Attempts, now: Timestamp) -> Duration {
    /// Let's Encrypt gives up a validation well within this time.
    const VALIDATION_TIME: Duration = Duration::from_secs(45);

    VALIDATION_TIME.saturating_sub(now.since(attempts.validation_requested_at))
}

/// Stores a new certificate, and clears the host's order and failure count.
pub fn obtained(row: &mut HostCertificate, issued: IssuedCertificate) {
    row.issued = Some(issued);
    row.attempts = Attempts::default();
}

/// Stores the result of [`Step::AskForAdvice`]: the CA's window for the renewal, if it named one,
/// and the pause before the next question.
pub fn advised(
    row: &mut HostCertificate,
    window: Option<(Timestamp, Timestamp)>,
    pause: Duration,
    now: Timestamp,
) {
    let Some(issued) = &mut row.issued else {
        return;
    };
    issued.advice.next_check = now.plus(pause.clamp(ADVICE_PAUSE_MIN, ADVICE_PAUSE_MAX));

    if let Some((start, end)) = window {
        // The random ID spreads the renewals over the window, and picks the same time each time.
        let share = u32::from(row.id.to_bytes()[15]);
        let chosen = start.plus(end.since(start) / 256 * share);

        let life = issued.not_after.since(issued.at);
        let earliest = issued.at.plus(KEPT_TIME.min(life / 10));
        // A renewal counts as overdue in the last sixth of a certificate's life.
        issued.advice.renew_at = chosen.min(issued.not_after.minus(life / 5)).max(earliest);
    }
}

/// Edits the attempts of all hosts.
pub fn edit_attempts(draft: &mut Draft, edit: impl Fn(&mut Attempts)) -> Result<()> {
    for row in draft.state().clone().host_certificates().iter() {
        let mut new = HostCertificate::clone(row);
        edit(&mut new.attempts);
        if new != **row {
            crud::run(draft, Action::Update(new.into()))?;
        }
    }
    Ok(())
}

/// Lets failed orders be tried again at once, because an operator may have removed the cause.
pub fn retry_now(draft: &mut Draft) -> Result<()> {
    edit_attempts(draft, |attempts| attempts.next = Timestamp::ZERO)
}

/// Returns whether an order is resumed after one more failure. The count spans orders, so it is
/// every eighth failure that drops the order even though it is transient.
pub fn keeps_order(before: &Attempts, is_transient: bool) -> bool {
    is_transient && before.failures % RESUMPTIONS_MAX != RESUMPTIONS_MAX - 1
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
    let pause = if is_transient {
        TRANSIENT_PAUSE.saturating_mul(1 << before.failures.min(8)).min(backoff)
    } else if before.failures >= HOURLY_FAILURES_MAX {
        SLOW_PAUSE
    } else {
        backoff
    };

    let order =
        if keeps_order(before, is_transient) { before.clone() } else { Attempts::default() };
    Attempts {
        failures: before.failures.saturating_add(1),
        error,
        next: now.plus(pause.max(retry_after.unwrap_or_default()).min(PAUSE_MAX)),
        ..order
    }
}

/// Edits the ingress. Fails if its settings have changed since the caller read `seen`.
pub fn edit_ingress(
    draft: &mut Draft,
    seen: &Ingress,
    edit: impl FnOnce(&mut Ingress),
) -> Result<()> {
    let mut ingress = require_same_settings(draft.state(), seen)?.clone();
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
    require_same_settings(draft.state(), seen)?;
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

fn require_same_settings<'a>(state: &'a State, seen: &Ingress) -> Result<&'a Ingress> {
    let same = state.ingress().filter(|current| current.settings == seen.settings);
    let changed = || ControlError::Precondition("the ingress has changed".to_owned());
    same.map(AsRef::as_ref).ok_or_else(changed)
}
