//! The leader's controller for route certificates. The rules are in
//! `control::ingress::certificates`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Change, Draft, State};
use control::ingress::certificates::{self as rules, Step};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use ingress_acme::local::Root;
use ingress_acme::{Account, Error, Order};
use ingress_routes::certificate::{PRIVATE_DOMAINS, inspect};
use replicated_store::ReplicatedStore;
use replicated_store::clock;
use replicated_store::entropy::SystemEntropy;
use tokio::sync::Mutex;
use tokio::time::sleep;
use types::ingress::{HostCertificate, Ingress, IssuedCertificate};
use types::{SecretBytes, Timestamp};

use crate::controller::{Controller, Next};

/// The most hosts that are processed concurrently.
const HOSTS_IN_FLIGHT_MAX: usize = 8;

/// The maximum delay between passes. Due times are recomputed this often, because the wall clock
/// may jump.
const RECHECK_PERIOD: Duration = Duration::from_secs(60);

/// Time for a new route or account to reach all proxies before the CA asks one of them.
const PROPAGATION_TIME: Duration = Duration::from_secs(3);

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
        let (schedule, obsolete) = (rules::schedule(&state), rules::obsolete(&state, now));
        let is_done = maintain(store, &ingress, obsolete).await;
        let mut pause = RECHECK_PERIOD;
        for (at, host, step) in schedule {
            match at > now {
                true => pause = pause.min(at.since(now)),
                false => self.start_job(store, &ingress, host, step),
            }
        }
        let next = if is_done {
            Next::after(pause)
        } else {
            Next::RETRY
        };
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
            Step::Place => self.place().await,
            Step::Complete { url, key } => self.complete(url, &key).await,
        };
        if let Err(error) = done {
            tracing::warn!(
                host = self.host,
                error = error.message,
                "cannot get a certificate"
            );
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
        self.store
            .state()
            .ingress()
            .unwrap_or(&self.ingress)
            .clone()
    }

    async fn save_certificate(&self, pem: String, directory: &str) -> Result<(), Error> {
        let (now, read) = (clock::now(), inspect(pem.as_bytes(), &self.host));
        let read = read.map_err(|why| Error::fatal(format!("the answer of the CA {why}")))?;
        let not_after = Timestamp::from_secs(read.not_after);
        if not_after <= now {
            return Err(Error::fatal(
                "the new certificate has expired; check the leader's clock",
            ));
        }
        let issued = IssuedCertificate {
            pem: secret(pem),
            directory: directory.to_owned(),
            at: now,
            not_after,
        };
        self.edit_host(|row| rules::obtained(row, issued)).await?;
        tracing::info!(host = self.host, %not_after, "stored a certificate");
        Ok(())
    }

    async fn issue_locally(&self) -> Result<(), Error> {
        let ingress = self.current();
        let root = Root {
            certificate: ingress.local_ca.clone(),
            key: text(&ingress.local_ca_key),
        };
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
        let new = Box::pin(Account::register(url, roots, &settings.acme_email)).await?;
        let stored = (SecretBytes::new(new.credentials), new.thumbprint);
        self.edit_ingress(|row| (row.account, row.thumbprint) = stored)
            .await
    }

    async fn account(&self) -> Result<Account, Error> {
        let (credentials, settings) = (self.ingress.account.expose(), &self.ingress.settings);
        Box::pin(Account::open(credentials, &settings.acme_roots)).await
    }

    async fn place(&self) -> Result<(), Error> {
        let Order { url, key } = Box::pin(self.account().await?.order(&self.host)).await?;
        self.edit_host(|row| rules::placed(row, url, secret(key)))
            .await?;
        tracing::info!(host = self.host, "ordered a certificate");
        Ok(())
    }

    async fn complete(&self, url: String, key: &SecretBytes) -> Result<(), Error> {
        let (account, key) = (self.account().await?, text(key));
        sleep(PROPAGATION_TIME).await;
        let pem = account.complete(&self.host, &Order { url, key }).await?;
        self.save_certificate(pem, &self.ingress.settings.acme_directory)
            .await
    }
}
