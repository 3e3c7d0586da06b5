//! The leader's controller for route certificates. The rules are in
//! `ingress_rules::certificates`.
//!
//! The rules give each host its next [`Step`], and a [`Job`] performs it:
//!
//! ```text
//! ACME:      Register (once) ─> Place ─> Complete ─> AskForAdvice (when to renew)
//! local CA:  IssueLocally
//! ```
//!
//! Each step stores its result in the cluster state, so a new leader continues an order instead of
//! placing another. See `design/ingress.md`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Change, Draft, State};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use ingress_acme::local::Root;
use ingress_acme::{Account, Error, ExternalAccount, Order, Validation, renewal_window};
use ingress_dns::challenge::Target;
use ingress_routes::certificate::{PRIVATE_DOMAINS, inspect};
use ingress_rules::certificates as rules;
use ingress_rules::certificates::Step;
use ingress_rules::credentials;
use raft_store::ReplicatedStore;
use raft_store::clock;
use raft_store::entropy::SystemEntropy;
use tokio::sync::Mutex;
use tokio::time::sleep;
use types::ingress::{HostCertificate, Ingress, IngressSettings, IssuedCertificate, RenewalAdvice};
use types::route::Challenge;
use types::{SecretBytes, Timestamp};

use super::dns;
use crate::controller::{Controller, Next};

/// The most hosts that are processed concurrently.
const HOSTS_IN_FLIGHT_MAX: usize = 8;

/// The maximum delay between passes. Due times are recomputed this often, because the wall clock
/// may jump.
const RECHECK_PERIOD: Duration = Duration::from_secs(60);

/// Time for a new route or account to reach all proxies before the CA asks one of them.
const PROPAGATION_TIME: Duration = Duration::from_secs(3);

/// The pauses before a CA is asked for renewal information again: if it names no pause, and after
/// a failure.
const ADVICE_PAUSE: Duration = Duration::from_secs(6 * 60 * 60);
const ADVICE_RETRY_PAUSE: Duration = Duration::from_secs(60 * 60);

/// Debounces passes that are triggered by changes.
const DEBOUNCE: Duration = Duration::from_millis(250);

/// Gets and renews the certificates of routes.
#[derive(Default)]
pub(crate) struct RouteCertificates {
    registration: Arc<Mutex<()>>,
    /// The hosts that have a job.
    busy: BTreeSet<String>,
    /// Each job returns its host. Jobs run between passes.
    jobs: FuturesUnordered<BoxFuture<'static, String>>,
}

impl RouteCertificates {
    /// Starts a job, unless the host already has one or too many are running.
    fn start_job(
        &mut self,
        store: &Arc<ReplicatedStore>,
        ingress: &Arc<Ingress>,
        host: String,
        step: Step,
    ) {
        if self.busy.len() < HOSTS_IN_FLIGHT_MAX && self.busy.insert(host.clone()) {
            let job = Job {
                store: store.clone(),
                registration: self.registration.clone(),
                ingress: ingress.clone(),
                host,
            };
            self.jobs.push(Box::pin(job.run(step)));
        }
    }
}

impl Controller for RouteCertificates {
    const NAME: &'static str = "certificates of routes";

    async fn reconcile(&mut self, store: &Arc<ReplicatedStore>, state: Arc<State>) -> Next {
        let Some(ingress) = state.ingress().cloned() else {
            return Next::IDLE.or_change(is_ingress_change).debounced(DEBOUNCE);
        };

        let now = clock::now();
        let schedule = rules::schedule(&state, now);
        let obsolete = rules::obsolete(&state, now);
        let is_done = maintain(store, &ingress, obsolete).await;

        let mut pause = RECHECK_PERIOD;
        for (due_at, host, step) in schedule {
            if due_at > now {
                pause = pause.min(due_at.since(now));
            } else {
                self.start_job(store, &ingress, host, step)
            }
        }

        let next = if is_done { Next::after(pause) } else { Next::RETRY };
        next.or_change(affects_routes).debounced(DEBOUNCE)
    }

    /// Drives the jobs until one finishes, and frees its host for the next step.
    async fn woken(&mut self) {
        match self.jobs.next().await {
            Some(host) => drop(self.busy.take(&host)),
            None => std::future::pending().await,
        }
    }
}

fn is_ingress_change(change: &Change) -> bool {
    matches!(change, Change::Ingress(_) | Change::Proxy(_))
}

fn affects_routes(change: &Change) -> bool {
    is_ingress_change(change) || matches!(change, Change::Service(_) | Change::Node(_))
}

/// Removes obsolete rows and creates the local CA. Returns whether all of that is done.
async fn maintain(
    store: &ReplicatedStore,
    ingress: &Ingress,
    obsolete: Vec<cluster_state::Key>,
) -> bool {
    let mut is_done = true;
    for key in obsolete {
        let remove = |draft: &mut Draft| control::crud::run(draft, Action::Remove(key));
        is_done &= store.write(remove).await.is_ok();
    }

    if !ingress.local_ca.is_empty() {
        return is_done;
    }
    let name = format!("swarmd local CA {}", ingress.id);
    let Ok(root) = Root::generate(&name, &PRIVATE_DOMAINS, clock::now().secs()) else {
        return false;
    };

    let set_ca = |row: &mut Ingress| {
        if row.local_ca.is_empty() {
            row.local_ca = root.certificate;
            row.local_ca_key = to_secret(root.key);
        }
    };
    let written = store.write(|draft: &mut Draft| rules::edit_ingress(draft, ingress, set_ca));
    written.await.is_ok() && is_done
}

fn to_secret(text: String) -> SecretBytes {
    SecretBytes::new(text.into_bytes())
}

fn secret_text(secret: &SecretBytes) -> String {
    String::from_utf8_lossy(secret.expose()).into_owned()
}

fn write_error<E>(_: E) -> Error {
    Error::transient("the cluster did not store a step of the order")
}

fn provider_error(error: ingress_dns::Error) -> Error {
    Error { retry_after: error.retry_after, ..Error::transient(error.message) }
}

/// Returns the external account binding of the settings, if they have one.
pub(super) fn external_account(
    state: &State,
    settings: &IngressSettings,
) -> Result<Option<ExternalAccount>, String> {
    let name = &settings.acme_eab_secret;
    if name.is_empty() {
        return Ok(None);
    }

    let content = credentials::read(state, name).map_err(|error| error.to_string())?;
    let key = credentials::token(content.expose()).ok();
    let account = key.and_then(|key| ExternalAccount::new(&settings.acme_eab_key_id, &key));
    let invalid = || format!("secret {name:?} must hold only the HMAC key, in Base64");
    account.map(Some).ok_or_else(invalid)
}

/// One step toward the certificate of a host.
struct Job {
    store: Arc<ReplicatedStore>,
    /// Held while the account is created, so that there is only one.
    registration: Arc<Mutex<()>>,
    /// The ingress when the job began. Nothing is stored if its settings have changed since.
    ingress: Arc<Ingress>,
    host: String,
}

impl Job {
    /// Performs the step and records a failure. Returns the host.
    async fn run(self, step: Step) -> String {
        let result = match step {
            Step::IssueLocally => self.issue_locally().await,
            Step::Register => self.register().await,
            Step::Place(challenge) => Box::pin(self.place_order(challenge)).await,
            Step::Complete { url, key, challenge } => {
                let key = secret_text(&key);
                Box::pin(self.complete_order(&Order { url, key }, challenge)).await
            }
            Step::AskForAdvice => Box::pin(self.ask_for_advice()).await,
        };

        if let Err(error) = result {
            self.record_failure(error).await;
        }
        self.host
    }

    async fn record_failure(&self, error: Error) {
        tracing::warn!(host = self.host, error = error.message, "cannot get a certificate");

        if error.is_account_lost {
            let forget_account = |row: &mut Ingress| {
                row.account = SecretBytes::default();
                row.thumbprint = String::new();
            };
            // If this write fails, the next attempt gets the same error.
            let _repeated = self.edit_ingress(forget_account).await;
        }

        let retry_advice = (error.is_transient, error.retry_after);
        let now = clock::now();
        let count_attempt = |row: &mut HostCertificate| {
            row.attempts = rules::failed(&row.attempts, error.message, retry_advice, now);
        };
        // Without a stored failure, the step is due again immediately.
        if self.edit_host(count_attempt).await.is_err() {
            sleep(PROPAGATION_TIME).await;
        }
    }

    async fn edit_host(&self, edit: impl FnOnce(&mut HostCertificate)) -> Result<(), Error> {
        let ingress_and_host = (&*self.ingress, self.host.as_str());
        let write =
            |draft: &mut Draft| rules::edit_host(draft, ingress_and_host, &mut SystemEntropy, edit);
        self.store.write(write).await.map_err(write_error)
    }

    async fn edit_ingress(&self, edit: impl FnOnce(&mut Ingress)) -> Result<(), Error> {
        let write = |draft: &mut Draft| rules::edit_ingress(draft, &self.ingress, edit);
        self.store.write(write).await.map_err(write_error)
    }

    /// Returns the latest committed ingress.
    fn current_ingress(&self) -> Arc<Ingress> {
        self.store.state().ingress().unwrap_or(&self.ingress).clone()
    }

    /// Validates and stores a certificate. `directory` is the ACME directory of the CA that issued
    /// it, or empty for the local CA.
    async fn save_certificate(&self, pem: String, directory: &str) -> Result<(), Error> {
        let now = clock::now();
        let certificate = inspect(pem.as_bytes(), &self.host)
            .map_err(|why| Error::fatal(format!("the answer of the CA {why}")))?;
        let not_after = Timestamp::from_secs(certificate.not_after);
        if not_after <= now {
            return Err(Error::fatal("the new certificate has expired; check the leader's clock"));
        }

        let issued = IssuedCertificate {
            pem: to_secret(pem),
            directory: directory.to_owned(),
            at: now,
            not_after,
            advice: RenewalAdvice::default(),
        };

        self.edit_host(|row| rules::obtained(row, issued)).await?;
        tracing::info!(host = self.host, %not_after, "stored a certificate");
        Ok(())
    }

    async fn issue_locally(&self) -> Result<(), Error> {
        let ingress = self.current_ingress();
        let root =
            Root { certificate: ingress.local_ca.clone(), key: secret_text(&ingress.local_ca_key) };
        let pem = root.issue(&self.host, clock::now().secs())?;
        self.save_certificate(pem, "").await
    }

    async fn register(&self) -> Result<(), Error> {
        let _only_one = self.registration.lock().await;
        if !self.current_ingress().account.is_empty() {
            return Ok(());
        }

        let settings = &self.ingress.settings;
        let external = external_account(&self.store.state(), settings).map_err(Error::fatal)?;
        let IngressSettings { acme_directory, acme_roots, acme_email, .. } = settings;
        let register = Account::register(acme_directory, acme_roots, acme_email, external.as_ref());
        let account = Box::pin(register).await?;

        let credentials = SecretBytes::new(account.credentials);
        let store_account = |row: &mut Ingress| {
            row.account = credentials;
            row.thumbprint = account.thumbprint;
        };
        self.edit_ingress(store_account).await
    }

    async fn open_account(&self) -> Result<Account, Error> {
        let credentials = self.ingress.account.expose();
        Box::pin(Account::open(credentials, &self.ingress.settings.acme_roots)).await
    }

    /// Returns the host's certificate if it is from the current CA.
    fn current_certificate(&self) -> Option<IssuedCertificate> {
        let issued = rules::row(&self.store.state(), &self.host)?.issued.clone();
        issued.filter(|issued| issued.directory == self.ingress.settings.acme_directory)
    }

    async fn dns_target(&self) -> Result<Target, Error> {
        let client_for = |name: &str| {
            let state = self.store.state();
            let zone = state.ingress()?.zone_of(name)?;
            Some(dns::client(&state, &zone.name, &zone.access))
        };
        let found = Box::pin(Target::find(&self.host, client_for)).await;
        found.map_err(provider_error)
    }

    async fn place_order(&self, challenge: Challenge) -> Result<(), Error> {
        if challenge == Challenge::Dns {
            // An order that cannot be answered would count against the CA's limits.
            self.dns_target().await?;
        }

        // Name the certificate to replace only if the CA has given renewal advice for it.
        let advised = self.current_certificate().filter(|issued| issued.advice.renew_at.is_set());
        let replaces = advised.as_ref().map(|issued| issued.pem.expose());
        let account = self.open_account().await?;
        let Order { url, key } = Box::pin(account.order(&self.host, replaces)).await?;

        self.edit_host(|row| rules::placed(row, url, to_secret(key))).await?;
        tracing::info!(host = self.host, "ordered a certificate");
        Ok(())
    }

    async fn complete_order(&self, order: &Order, challenge: Challenge) -> Result<(), Error> {
        let account = self.open_account().await?;
        let pem = match challenge {
            Challenge::Http => {
                sleep(PROPAGATION_TIME).await;
                Box::pin(self.validate(&account, order, challenge)).await?
            }
            Challenge::Dns => Box::pin(self.complete_by_dns(&account, order)).await?,
        };
        self.save_certificate(pem, &self.ingress.settings.acme_directory).await
    }

    /// Has the CA validate an order, and returns the certificate. The time of the request is stored
    /// first, so that a new leader waits for its result instead of repeating it.
    async fn validate(
        &self,
        account: &Account,
        order: &Order,
        challenge: Challenge,
    ) -> Result<String, Error> {
        let now = clock::now();
        let delay = rules::row(&self.store.state(), &self.host)
            .map_or(Duration::ZERO, |row| rules::validation_delay(&row.attempts, now));
        if delay.is_zero() {
            self.edit_host(|row| row.attempts.validation_requested_at = now).await?;
        }

        let validation = Validation { uses_dns: challenge == Challenge::Dns, delay };
        account.complete(&self.host, order, validation).await
    }

    /// Keeps a wildcard record in effect for the host. If the key may write only challenges, the
    /// order continues, because an expired certificate would do more harm.
    async fn preserve_wildcard(&self, target: &Target) -> Result<(), Error> {
        match Box::pin(target.preserve_wildcard()).await {
            Err(error) if error.is_denied => {
                tracing::warn!(
                    host = self.host,
                    "a challenge may hide a wildcard record; give the host its own record, or \
                     allow the key to write CNAME records"
                );
                Ok(())
            }
            result => result.map_err(provider_error),
        }
    }

    /// Answers a DNS challenge with a TXT record. Its value follows from the stored order, so a new
    /// leader adds and removes the same one.
    async fn complete_by_dns(&self, account: &Account, order: &Order) -> Result<String, Error> {
        let Some(proof) = account.dns_proof(order).await? else {
            return Box::pin(self.validate(account, order, Challenge::Dns)).await;
        };

        let target = self.dns_target().await?;
        let validate = async {
            if proof.is_needed {
                self.preserve_wildcard(&target).await?;
                let published = Box::pin(target.publish(&proof.value)).await;
                published.map_err(provider_error)?;
            }
            Box::pin(self.validate(account, order, Challenge::Dns)).await
        };
        let result = validate.await;

        // The record stays only if a later attempt continues this order.
        let is_resumed = result.as_ref().is_err_and(|error| {
            let state = self.store.state();
            let row = rules::row(&state, &self.host);
            row.is_some_and(|row| rules::keeps_order(&row.attempts, error.is_transient))
        });
        if !is_resumed && let Err(error) = target.withdraw(&proof.value).await {
            tracing::warn!(
                host = self.host,
                error = error.message,
                "cannot remove the TXT record of a challenge"
            );
        }
        result
    }

    /// Asks the CA when to renew. A failure is only logged, because the certificate is renewed
    /// without advice too.
    async fn ask_for_advice(&self) -> Result<(), Error> {
        let Some(issued) = self.current_certificate() else {
            return Ok(());
        };
        let settings = &self.ingress.settings;
        let chain = issued.pem.expose();
        let answer = renewal_window(&settings.acme_directory, &settings.acme_roots, chain).await;

        let pause = match &answer {
            Ok(window) => window.and_then(|window| window.retry_after).unwrap_or(ADVICE_PAUSE),
            Err(error) => {
                let error = &error.message;
                tracing::info!(host = self.host, error, "cannot get renewal information");
                ADVICE_RETRY_PAUSE
            }
        };
        let window = answer
            .ok()
            .flatten()
            .map(|window| (Timestamp::from_secs(window.start), Timestamp::from_secs(window.end)));
        self.edit_host(|row| rules::advised(row, window, pause, clock::now())).await
    }
}
