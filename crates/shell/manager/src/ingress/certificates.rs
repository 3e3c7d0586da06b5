//! The leader's controller for route certificates. The rules are in
//! `control::ingress::certificates`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Change, Draft, State};
use control::ingress::certificates::{self as rules, Step};
use control::ingress::credentials;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use ingress_acme::local::Root;
use ingress_acme::{Account, Error, ExternalAccount, Order, renewal_window};
use ingress_dns::challenge::Target;
use ingress_routes::certificate::{PRIVATE_DOMAINS, inspect};
use replicated_store::ReplicatedStore;
use replicated_store::clock;
use replicated_store::entropy::SystemEntropy;
use tokio::sync::Mutex;
use tokio::time::sleep;
use types::ingress::{HostCertificate, Ingress, IngressSettings, IssuedCertificate};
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
        let (schedule, obsolete) = (rules::schedule(&state, now), rules::obsolete(&state, now));
        let is_done = maintain(store, &ingress, obsolete).await;
        let mut pause = RECHECK_PERIOD;
        for (at, host, step) in schedule {
            if at > now {
                pause = pause.min(at.since(now));
            } else {
                self.start_job(store, &ingress, host, step)
            }
        }
        let next = if is_done { Next::after(pause) } else { Next::RETRY };
        next.or_change(affects_routes).debounced(DEBOUNCE)
    }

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
            (row.local_ca, row.local_ca_key) = (root.certificate, secret(root.key));
        }
    };
    let written = store.write(|draft: &mut Draft| rules::edit_ingress(draft, ingress, set_ca));
    written.await.is_ok() && is_done
}

fn secret(text: String) -> SecretBytes {
    SecretBytes::new(text.into_bytes())
}

fn text(secret: &SecretBytes) -> String {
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
    async fn run(self, step: Step) -> String {
        let done = match step {
            Step::IssueLocally => self.issue_locally().await,
            Step::Register => self.register().await,
            Step::Place(challenge) => Box::pin(self.place(challenge)).await,
            Step::Complete { url, key, challenge } => {
                let key = text(&key);
                Box::pin(self.complete(&Order { url, key }, challenge)).await
            }
            Step::AskForAdvice => Box::pin(self.ask_for_advice()).await,
        };
        if let Err(error) = done {
            tracing::warn!(host = self.host, error = error.message, "cannot get a certificate");
            if error.is_account_lost {
                let forget = |row: &mut Ingress| (row.account, row.thumbprint) = <_>::default();
                let _the_next_attempt_finds_out = self.edit_ingress(forget).await;
            }
            let (kind, now) = ((error.is_transient, error.retry_after), clock::now());
            let record_failure = |row: &mut HostCertificate| {
                row.attempts = rules::failed(&row.attempts, error.message, kind, now);
            };
            if self.edit_host(record_failure).await.is_err() {
                sleep(PROPAGATION_TIME).await;
            }
        }
        self.host
    }

    async fn edit_host(&self, edit: impl FnOnce(&mut HostCertificate)) -> Result<(), Error> {
        let of = (&*self.ingress, self.host.as_str());
        let write = |draft: &mut Draft| rules::edit_host(draft, of, &mut SystemEntropy, edit);
        self.store.write(write).await.map_err(write_error)
    }

    async fn edit_ingress(&self, edit: impl FnOnce(&mut Ingress)) -> Result<(), Error> {
        let write = |draft: &mut Draft| rules::edit_ingress(draft, &self.ingress, edit);
        self.store.write(write).await.map_err(write_error)
    }

    /// Returns the latest committed ingress.
    fn current(&self) -> Arc<Ingress> {
        self.store.state().ingress().unwrap_or(&self.ingress).clone()
    }

    async fn save_certificate(&self, pem: String, directory: &str) -> Result<(), Error> {
        let (now, read) = (clock::now(), inspect(pem.as_bytes(), &self.host));
        let read = read.map_err(|why| Error::fatal(format!("the answer of the CA {why}")))?;
        let not_after = Timestamp::from_secs(read.not_after);
        if not_after <= now {
            return Err(Error::fatal("the new certificate has expired; check the leader's clock"));
        }
        let issued = IssuedCertificate {
            pem: secret(pem),
            directory: directory.to_owned(),
            at: now,
            not_after,
            advice: <_>::default(),
        };
        self.edit_host(|row| rules::obtained(row, issued)).await?;
        tracing::info!(host = self.host, %not_after, "stored a certificate");
        Ok(())
    }

    async fn issue_locally(&self) -> Result<(), Error> {
        let ingress = self.current();
        let root = Root { certificate: ingress.local_ca.clone(), key: text(&ingress.local_ca_key) };
        let pem = root.issue(&self.host, clock::now().secs())?;
        self.save_certificate(pem, "").await
    }

    async fn register(&self) -> Result<(), Error> {
        let _only_one = self.registration.lock().await;
        if !self.current().account.is_empty() {
            return Ok(());
        }
        let settings = &self.ingress.settings;
        let (url, roots) = (&settings.acme_directory, &settings.acme_roots);
        let external = external_account(&self.store.state(), settings).map_err(Error::fatal)?;
        let email = &settings.acme_email;
        let new = Box::pin(Account::register(url, roots, email, external.as_ref())).await?;
        let stored = (SecretBytes::new(new.credentials), new.thumbprint);
        self.edit_ingress(|row| (row.account, row.thumbprint) = stored).await
    }

    async fn account(&self) -> Result<Account, Error> {
        let (credentials, settings) = (self.ingress.account.expose(), &self.ingress.settings);
        Box::pin(Account::open(credentials, &settings.acme_roots)).await
    }

    /// Returns the host's certificate if it is from the current CA.
    fn issued(&self) -> Option<IssuedCertificate> {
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

    async fn place(&self, challenge: Challenge) -> Result<(), Error> {
        if challenge == Challenge::Dns {
            // An order that cannot be answered would count against the CA's limits.
            self.dns_target().await?;
        }
        let advised = self.issued().filter(|i| i.advice.renew_at.is_set());
        let replaces = advised.as_ref().map(|issued| issued.pem.expose());
        let account = self.account().await?;
        let Order { url, key } = Box::pin(account.order(&self.host, replaces)).await?;
        self.edit_host(|row| rules::placed(row, url, secret(key))).await?;
        tracing::info!(host = self.host, "ordered a certificate");
        Ok(())
    }

    async fn complete(&self, order: &Order, challenge: Challenge) -> Result<(), Error> {
        let account = self.account().await?;
        let pem = match challenge {
            Challenge::Http => {
                sleep(PROPAGATION_TIME).await;
                account.complete(&self.host, order, false).await?
            }
            Challenge::Dns => Box::pin(self.complete_by_dns(&account, order)).await?,
        };
        self.save_certificate(pem, &self.ingress.settings.acme_directory).await
    }

    /// The value follows from the stored order, so a new leader adds and removes the same one.
    async fn complete_by_dns(&self, account: &Account, order: &Order) -> Result<String, Error> {
        let Some(proof) = account.dns_proof(order).await? else {
            return account.complete(&self.host, order, true).await;
        };
        let target = self.dns_target().await?;
        let validate = async {
            if proof.is_needed {
                let published = Box::pin(target.publish(&proof.value)).await;
                published.map_err(provider_error)?;
            }
            account.complete(&self.host, order, true).await
        };
        let done = validate.await;
        let is_resumed = done.as_ref().is_err_and(|error| {
            let state = self.store.state();
            let row = rules::row(&state, &self.host);
            row.is_some_and(|row| rules::keeps_order(&row.attempts, error.is_transient))
        });
        if !is_resumed && let Err(error) = target.withdraw(&proof.value).await {
            let (host, error) = (&self.host, error.message);
            tracing::warn!(host, error, "cannot remove the TXT record of a challenge");
        }
        done
    }

    /// A failure is only logged, because the certificate is renewed without advice too.
    async fn ask_for_advice(&self) -> Result<(), Error> {
        let (Some(issued), settings) = (self.issued(), &self.ingress.settings) else {
            return Ok(());
        };
        let chain = issued.pem.expose();
        let asked = renewal_window(&settings.acme_directory, &settings.acme_roots, chain).await;
        let pause = match &asked {
            Ok(window) => window.and_then(|w| w.retry_after).unwrap_or(ADVICE_PAUSE),
            Err(error) => {
                let (host, error) = (&self.host, &error.message);
                tracing::info!(host, error, "cannot get renewal information");
                ADVICE_RETRY_PAUSE
            }
        };
        let window = asked.ok().flatten();
        let window = window.map(|w| (Timestamp::from_secs(w.start), Timestamp::from_secs(w.end)));
        self.edit_host(|row| rules::advised(row, window, pause, clock::now())).await
    }
}
