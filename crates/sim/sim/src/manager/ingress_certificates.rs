//! Orders ingress certificates as the manager does, from a simulated ACME CA.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_state::Draft;
use control::ControlError;
use ingress_rules::certificates as rules;
use ingress_rules::certificates::Step;
use invariants::Violation;
use types::ingress::{Ingress, IssuedCertificate};
use types::{SecretBytes, Timestamp};

use crate::manager::host::Waiter;
use crate::script::params::SEC;
use crate::world::{TICK, World};

/// The lifetime of ingress certificates. It exceeds any run, so that none is renewed.
const LIFE: Duration = Duration::from_secs(90 * 24 * 60 * 60);

/// The state of the ACME CA.
#[derive(Default)]
pub(crate) struct AcmeCa {
    orders: u64,
    /// The order for which each host got its certificate.
    issued: BTreeMap<String, String>,
}

impl World {
    /// Advances one order per second, if the manager leads and has no writes in flight.
    pub(crate) fn order_certificates(&mut self, at: usize) {
        let (clock, is_due) = (self.clock(at), (self.now / TICK).is_multiple_of(SEC / TICK));
        let Some(process) = self.process(at).filter(|_| is_due) else {
            return;
        };
        let is_free = (process.leadership.as_ref()).is_some_and(|l| l.core.in_flight() == 0);
        let Some(ingress) = process.state.ingress().filter(|_| is_free).cloned() else {
            return;
        };
        let next = rules::schedule(&process.state, clock).into_iter().next();
        let Some((_, host, step)) = next.filter(|(due, ..)| *due <= clock) else {
            return;
        };
        let Some(mut draft) = self.draft(at) else {
            return;
        };
        let stored = self.take_step(&mut draft, (&ingress, &host), step, clock);
        // The CA has acted. Whether the cluster learns of that depends on when the leader dies.
        if !self.healed && self.rng.under(3) == 0 {
            match self.rng.under(6) {
                0..3 => return self.crash_manager(at, SEC),
                effects => self.hosts[at].dies_in = Some((effects - 3, SEC)),
            }
        }
        if stored.is_ok() {
            self.accept(at, draft, Waiter::Pipeline);
        }
    }

    fn take_step(
        &mut self,
        draft: &mut Draft,
        (ingress, host): (&Ingress, &str),
        step: Step,
        now: Timestamp,
    ) -> Result<(), ControlError> {
        let key = SecretBytes::new(b"key".to_vec());
        match step {
            Step::Register => rules::edit_ingress(draft, ingress, |row| row.account = key),
            Step::Place(_) => {
                self.mark("CA takes an order");
                self.acme.orders += 1;
                let url = self.acme.orders.to_string();
                let note = |row: &mut _| rules::placed(row, url, key);
                rules::edit_host(draft, (ingress, host), &mut self.rng, note)
            }
            Step::Complete { url, key, .. } => {
                self.issue(host, url);
                let issued = IssuedCertificate {
                    pem: key,
                    directory: ingress.settings.acme_directory.clone(),
                    at: now,
                    not_after: now.plus(LIFE),
                    advice: <_>::default(),
                };
                let keep = |row: &mut _| rules::obtained(row, issued);
                rules::edit_host(draft, (ingress, host), &mut self.rng, keep)
            }
            Step::AskForAdvice => {
                let note = |row: &mut _| rules::advised(row, None, LIFE, now);
                rules::edit_host(draft, (ingress, host), &mut self.rng, note)
            }
            Step::IssueLocally => Err(ControlError::Argument("no local CA is simulated".into())),
        }
    }

    fn issue(&mut self, host: &str, order: String) {
        match self.acme.issued.insert(host.to_owned(), order.clone()) {
            None => self.mark("CA issues a certificate"),
            Some(before) if before == order => self.mark("CA hands out a certificate again"),
            Some(before) => {
                let text = format!("{host} got certificates for the orders {before} and {order}");
                self.record_verdict(Err(Violation::new("one certificate for a host", text)));
            }
        }
    }
}
