//! An account at an ACME CA, and its orders.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use instant_acme::{
    AuthorizationStatus, ChallengeStatus, ChallengeType, ExternalAccountKey, Identifier,
    NewAccount, NewOrder, OrderStatus,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use tokio::time::Instant;

use crate::client::Client;
use crate::error::Error;
use crate::renewal::certificate_id;
use crate::site_key;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const POLLS_MAX: usize = 60;

/// The problem type with which Let's Encrypt refuses a challenge that it is already validating.
const CONFLICT: &str = "urn:ietf:params:acme:error:conflict";

/// How the CA is asked to validate an order.
#[derive(Debug, Clone, Copy)]
pub struct Validation {
    /// Whether it uses DNS-01, for which the caller has published the [`DnsProof`].
    pub uses_dns: bool,
    /// How long to wait for the result of an earlier request, before sending another.
    pub delay: Duration,
}

/// A new account, to be stored.
pub struct Registration {
    /// Its URL and its private key.
    pub credentials: Vec<u8>,
    /// The key thumbprint, which follows the token in the response to a challenge.
    pub thumbprint: String,
}

/// An order that was placed, to be stored.
pub struct Order {
    /// Its URL.
    pub url: String,
    /// The private key of the future certificate, in PEM.
    pub key: String,
}

/// The account that a CA has given its customer, to which it binds the ACME account.
pub struct ExternalAccount(ExternalAccountKey);

impl ExternalAccount {
    /// Reads an HMAC key in either alphabet of Base64. Returns `None` if it is neither.
    pub fn new(key_id: &str, key: &str) -> Option<Self> {
        let key = key.trim_end_matches('=').replace('+', "-").replace('/', "_");
        let key = URL_SAFE_NO_PAD.decode(key).ok()?;
        Some(Self(ExternalAccountKey::new(key_id.to_owned(), &key)))
    }
}

/// The answer to a DNS-01 challenge.
pub struct DnsProof {
    /// The value of the TXT record.
    pub value: String,
    /// Whether the CA still has to see it.
    pub is_needed: bool,
}

/// An open account at an ACME CA.
pub struct Account {
    inner: instant_acme::Account,
    client: Client,
}

impl Account {
    /// Creates an account, and so accepts the CA's terms. `roots` and `email` may be empty.
    ///
    /// # Errors
    /// If the CA cannot be reached or refuses.
    pub async fn register(
        directory: &str,
        roots: &str,
        email: &str,
        external: Option<&ExternalAccount>,
    ) -> Result<Registration, Error> {
        let client = Client::new(roots)?;
        let contact = format!("mailto:{email}");
        let contacts = [contact.as_str()];
        let new = NewAccount {
            contact: if email.is_empty() { &[] } else { &contacts },
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let builder = instant_acme::Account::builder_with_http(Box::new(client.clone()));
        let external = external.map(|account| &account.0);
        let created = builder.create(&new, directory.to_owned(), external).await;
        let (account, credentials) = created.map_err(|error| client.with_retry_after(error))?;
        Ok(Registration {
            credentials: serde_json::to_vec(&credentials).map_err(Error::fatal)?,
            thumbprint: account.key_thumbprint().to_owned(),
        })
    }

    /// Opens a stored account.
    ///
    /// # Errors
    /// If the CA cannot be reached.
    pub async fn open(credentials: &[u8], roots: &str) -> Result<Self, Error> {
        let client = Client::new(roots)?;
        let credentials = serde_json::from_slice(credentials).map_err(Error::fatal)?;
        let builder = instant_acme::Account::builder_with_http(Box::new(client.clone()));
        let opened = builder.from_credentials(credentials).await;
        let inner = opened.map_err(|error| client.with_retry_after(error))?;
        Ok(Self { inner, client })
    }

    /// Places an order. The CA issues nothing until it is completed. `replaces` is the chain of a
    /// certificate that is renewed on the CA's advice, which exempts the order from rate limits.
    ///
    /// # Errors
    /// If the CA cannot be reached or refuses.
    pub async fn order(&self, host: &str, replaces: Option<&[u8]>) -> Result<Order, Error> {
        let names = [Identifier::Dns(host.to_owned())];
        let mut placed = None;
        if let Some(id) = replaces.and_then(certificate_id) {
            // The CA refuses this if an earlier order has named the certificate, or if another
            // account has ordered it.
            let order = NewOrder::new(&names).replaces(id);
            placed = self.inner.new_order(&order).await.ok();
        }
        let placed = match placed {
            Some(placed) => Ok(placed),
            None => self.inner.new_order(&NewOrder::new(&names)).await,
        };
        let placed = placed.map_err(|error| self.client.with_retry_after(error))?;
        Ok(Order { url: placed.url().to_owned(), key: site_key::generate()?.serialize_pem() })
    }

    /// Returns the answer to the DNS-01 challenge of an order. There is none if the CA has
    /// already validated the host in another way.
    ///
    /// # Errors
    /// If the CA cannot be reached or refuses.
    pub async fn dns_proof(&self, stored: &Order) -> Result<Option<DnsProof>, Error> {
        let find = async {
            let mut order = self.inner.order(stored.url.clone()).await?;
            let mut authorizations = order.authorizations();
            let Some(mut authorization) = authorizations.next().await.transpose()? else {
                return Ok(None);
            };
            let is_needed = authorization.status == AuthorizationStatus::Pending;
            let challenge = authorization.challenge(ChallengeType::Dns01);
            let value = challenge.map(|challenge| challenge.key_authorization().dns_value());
            Ok::<_, Error>(value.map(|value| DnsProof { value, is_needed }))
        };
        let found = Box::pin(find).await;
        found.map_err(|error| self.client.with_retry_after(error))
    }

    /// Continues an order from whichever step it has reached. Returns the chain and its key.
    ///
    /// # Errors
    /// If the CA cannot be reached, refuses, or cannot validate the host.
    pub async fn complete(
        &self,
        host: &str,
        order: &Order,
        validation: Validation,
    ) -> Result<String, Error> {
        let chain = Box::pin(self.advance(host, order, validation)).await;
        let chain = chain.map_err(|error| self.client.with_retry_after(error))?;
        Ok(format!("{}\n{}", chain.trim_end(), order.key))
    }

    async fn advance(
        &self,
        host: &str,
        stored: &Order,
        validation: Validation,
    ) -> Result<String, Error> {
        // Let's Encrypt keeps a challenge pending while it validates, and counts each request as
        // another validation. So only one is sent.
        let mut request_at = Some(Instant::now() + validation.delay);

        for _ in 0..POLLS_MAX {
            let mut order = self.inner.order(stored.url.clone()).await?;
            let status = order.state().status;
            match status {
                OrderStatus::Pending => {
                    if request_at.take_if(|time| *time <= Instant::now()).is_some() {
                        answer_challenges(&mut order, validation.uses_dns).await?;
                    }
                }
                OrderStatus::Ready => order.finalize_csr(&request(host, &stored.key)?).await?,
                OrderStatus::Processing => {}
                OrderStatus::Valid => {
                    if let Some(chain) = order.certificate().await? {
                        return Ok(chain);
                    }
                }
                OrderStatus::Invalid => return Err(invalid_order_error(&mut order).await),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(Error::transient("the CA has not completed the order yet"))
    }
}

/// Tells the CA that the pending challenges are ready. HTTP-01 needs no preparation, because a
/// proxy computes the response to any token from the account's thumbprint.
async fn answer_challenges(order: &mut instant_acme::Order, uses_dns: bool) -> Result<(), Error> {
    let (kind, name) = if uses_dns {
        (ChallengeType::Dns01, "DNS-01")
    } else {
        (ChallengeType::Http01, "HTTP-01")
    };

    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status != AuthorizationStatus::Pending {
            continue;
        }

        let mut challenge = authorization
            .challenge(kind.clone())
            .ok_or_else(|| Error::fatal(format!("the CA offers no {name} challenge")))?;
        if challenge.status == ChallengeStatus::Pending {
            match challenge.set_ready().await {
                Err(instant_acme::Error::Api(problem))
                    if problem.r#type.as_deref() == Some(CONFLICT) => {}
                result => result?,
            }
        }
    }
    Ok(())
}

async fn invalid_order_error(order: &mut instant_acme::Order) -> Error {
    let mut problem = order.state().error.clone();
    let mut authorizations = order.authorizations();
    while let Some(Ok(authorization)) = authorizations.next().await {
        for challenge in &authorization.challenges {
            match &challenge.error {
                Some(error) if challenge.r#type == ChallengeType::Dns01 => {
                    return Error::of_dns_challenge(error);
                }
                Some(error) => problem = Some(error.clone()),
                None => {}
            }
        }
    }
    let expired = || Error::fatal("the order has expired");
    Error { is_transient: false, ..problem.as_ref().map_or_else(expired, Error::from) }
}

fn request(host: &str, key: &str) -> Result<Vec<u8>, Error> {
    let mut params = CertificateParams::new([host.to_owned()])?;
    params.distinguished_name = DistinguishedName::new();
    let request = params.serialize_request(&KeyPair::from_pem(key)?)?;
    Ok(request.der().to_vec())
}
