//! Enables and disables the ingress, and checks its settings.

use admission::{routes, traefik};
use cluster_state::{Action, Draft, State};
use ingress_routes::network;
use ingress_rules::{certificates, credentials};
use types::ingress::{Attempts, Ingress, IngressSettings};
use types::service::Protocol;
use types::{Entropy, IngressId, Meta, SecretBytes, ServiceSpec};

use super::{Result, invalid};
use crate::crud;
use crate::error::ControlError;

const ROOTS_BYTES_MAX: usize = 64 * 1024;

fn check_settings(state: &State, settings: &IngressSettings) -> Result<()> {
    check_ports(state, settings)?;
    if let Err(why) = constraint::parse_all(&settings.constraints) {
        return invalid(format!("invalid constraint: {why}"));
    }
    check_trusted_proxies(settings)?;
    check_acme(settings)
}

fn check_ports(state: &State, settings: &IngressSettings) -> Result<()> {
    let ports = [settings.http_port, settings.https_port];
    if ports.contains(&0) || ports[0] == ports[1] {
        return invalid("HTTP and HTTPS need two different ports from 1 to 65535".to_owned());
    }

    for port in ports.map(u32::from) {
        let mut users = state.services_publishing(Protocol::Tcp, port..=port);
        let is_contested =
            |spec: &ServiceSpec| routes::contested_port(state, settings, spec).is_some();
        if let Some((_, service)) = users.find(|(_, service)| is_contested(&service.spec)) {
            return Err(ControlError::Precondition(format!(
                "service {:?} publishes port {port}\nhint: replace that port with a route, or \
                 choose other ports with --http-port and --https-port",
                service.spec.annotations.name
            )));
        }
    }
    Ok(())
}

fn check_trusted_proxies(settings: &IngressSettings) -> Result<()> {
    if let Some(text) = settings.trusted_proxies.iter().find(|text| network::parse(text).is_none())
    {
        return invalid(format!("trusted proxy {text:?} is not an address or a CIDR network"));
    }
    if settings.has_proxy_protocol && settings.trusted_proxies.is_empty() {
        return invalid("the PROXY protocol needs a trusted proxy to accept it from".to_owned());
    }
    Ok(())
}

fn check_acme(settings: &IngressSettings) -> Result<()> {
    let is_word = |text: &str| text.len() <= 1_024 && text.bytes().all(|b| b.is_ascii_graphic());

    let url = &settings.acme_directory;
    let is_url = is_word(url) && url.starts_with("https://");
    if !url.is_empty() && !is_url {
        return invalid(format!("ACME directory {url:?} is not an https:// URL"));
    }

    let email = &settings.acme_email;
    let is_email = is_word(email) && email.trim_matches('@').contains('@');
    if !email.is_empty() && !is_email {
        return invalid(format!("{email:?} is not an email address"));
    }

    let key_id = &settings.acme_eab_key_id;
    if key_id.is_empty() != settings.acme_eab_secret.is_empty() || !is_word(key_id) {
        return invalid("external account binding needs a key ID and a secret".to_owned());
    }

    if settings.acme_roots.len() > ROOTS_BYTES_MAX {
        invalid("the root certificates of the ACME CA exceed 64 KiB".to_owned())
    } else {
        Ok(())
    }
}

/// Enables the ingress with these settings, and lets failed orders be tried again at once.
pub fn enable(
    draft: &mut Draft,
    settings: IngressSettings,
    entropy: &mut dyn Entropy,
) -> Result<()> {
    store(draft, settings, entropy)?;
    traefik::follow_all(draft)
}

fn store(draft: &mut Draft, settings: IngressSettings, entropy: &mut dyn Entropy) -> Result<()> {
    let state = draft.state().clone();
    check_settings(&state, &settings)?;
    if !settings.acme_eab_secret.is_empty() {
        credentials::reserve(draft, &settings.acme_eab_secret)?;
    }

    let Some(old) = state.ingress() else {
        let ingress = Ingress {
            id: IngressId::random(entropy),
            meta: Meta::default(),
            is_enabled: true,
            addresses: Vec::new(),
            settings,
            account: SecretBytes::default(),
            thumbprint: String::new(),
            local_ca: String::new(),
            local_ca_key: SecretBytes::default(),
            console: None,
            maintenance: [].into(),
            former_bindings: Vec::new(),
            dns_zones: Vec::new(),
        };
        return crud::run(draft, Action::Create(ingress.into()));
    };

    let mut ingress = Ingress { is_enabled: true, settings, ..Ingress::clone(old) };
    if is_same_account(&old.settings, &ingress.settings) {
        certificates::retry_now(draft)?;
    } else {
        certificates::edit_attempts(draft, |attempts| *attempts = Attempts::default())?;
        ingress.account = SecretBytes::default();
        ingress.thumbprint.clear();
    }
    crud::run(draft, Action::Update(ingress.into()))
}

/// Whether the ACME account stays valid under new settings. An external account binding is used
/// only to register, so removing it keeps the account.
fn is_same_account(old: &IngressSettings, new: &IngressSettings) -> bool {
    old.acme_directory == new.acme_directory
        && old.acme_email == new.acme_email
        && (new.acme_eab_key_id.is_empty() || new.acme_eab_key_id == old.acme_eab_key_id)
}

/// Disables the ingress. Its settings and certificates stay.
pub fn disable(draft: &mut Draft) -> Result<()> {
    let Some(mut ingress) = draft.state().enabled_ingress().map(|row| Ingress::clone(row)) else {
        return Ok(());
    };
    ingress.is_enabled = false;
    crud::run(draft, Action::Update(ingress.into()))
}

/// Turns ACME off. A recovery drill must not order certificates for the hosts of the real cluster.
pub(crate) fn stop_orders(draft: &mut Draft) -> Result<()> {
    let Some(mut ingress) = draft.state().ingress().map(|row| Ingress::clone(row)) else {
        return Ok(());
    };
    ingress.settings.acme_directory.clear();
    crud::run(draft, Action::Update(ingress.into()))
}
