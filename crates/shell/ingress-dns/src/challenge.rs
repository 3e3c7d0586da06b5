//! The TXT records of DNS-01 challenges.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::future::join_all;
use hickory_proto::op::{OpCode, ResponseCode};
use hickory_proto::rr::RecordType;
use ingress_entry::records::{NameRecords, RecordChange};
use tokio::net::lookup_host;
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::error::{Error, Result, printable};
use crate::exchange::over_udp_or_tcp;
use crate::message::{encode, request};

const ALIASES_MAX: usize = 8;
const NAME_SERVERS_MAX: usize = 13;
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(3 * 60);

/// The time that a value is given to reach a name server that the leader cannot ask.
const BLIND_WAIT: Duration = Duration::from_secs(60);

/// An anycast address stands for many servers, of which the leader can ask only the nearest.
const ANYCAST_WAIT: Duration = Duration::from_secs(5);

/// The name at which the CA finds the TXT records of a host, and the client of its zone.
pub struct Target {
    client: Client,
    name: String,
}

impl Target {
    /// Follows the CNAME records from a host's `_acme-challenge` name. `client_for` returns the
    /// client for the zone of a name, or `None` if the cluster has no such zone.
    ///
    /// # Errors
    /// If the last name is in none of the cluster's zones, or a lookup fails.
    pub async fn find(
        host: &str,
        client_for: impl Fn(&str) -> Option<Result<Client>>,
    ) -> Result<Self> {
        let mut name = format!("_acme-challenge.{}", host.trim_start_matches("*."));
        for _ in 0..ALIASES_MAX {
            let client = client_for(&name).transpose()?;
            let alias = match &client {
                Some(client) => client.read(&name).await?.alias,
                None => resolve_alias(&name).await?,
            };

            let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
            match (alias, client) {
                (Some(alias), _) if alias.bytes().all(is_plain) => name = alias,
                (Some(_), _) => return Err(Error::of_name(format!("{name} has an invalid CNAME"))),
                (None, Some(client)) => return Ok(Self { client, name }),
                (None, None) => {
                    return Err(Error::of_name(format!(
                        "{name} is in none of the cluster's DNS zones; add its zone, or a CNAME \
                         record that leads into one"
                    )));
                }
            }
        }

        Err(Error::of_name(format!("the CNAME records of {name} form a loop")))
    }

    /// Writes the aliases without which the TXT record would hide a wildcard record from the names
    /// above it. They stay for the renewals.
    ///
    /// # Errors
    /// If the provider fails, or the name is in a delegated subzone.
    pub async fn preserve_wildcard(&self) -> Result<()> {
        let parent = self.name.split_once('.').map_or("", |(_, parent)| parent);
        let ancestry = self.client.ancestry(parent).await?;
        if let Some(subzone) = ancestry.delegation() {
            return Err(Error::of_name(crate::pass::describe_delegation(subzone)));
        }
        self.client.apply(&ancestry.missing_aliases()).await
    }

    /// Adds a value beside the others, and waits until all authoritative servers have it. A
    /// wildcard and its parent have the same name, so the set is never replaced.
    ///
    /// # Errors
    /// If the provider fails, or a server does not get the value in time.
    pub async fn publish(&self, value: &str) -> Result<()> {
        let change = RecordChange::AddText(self.name.clone(), value.to_owned());
        self.client.apply(&[change]).await?;

        let mut waiting = self.client.name_servers().await?;
        waiting.truncate(NAME_SERVERS_MAX);
        if waiting.is_empty() {
            sleep(BLIND_WAIT).await;
        }

        let start = Instant::now();
        while let Some(first) = waiting.first() {
            if start.elapsed() > PROPAGATION_TIMEOUT {
                return Err(Error::of_name(format!(
                    "the name server {} does not have the TXT record of {} yet",
                    printable(first),
                    self.name
                )));
            }
            sleep(POLL_INTERVAL).await;

            // A server that gives no answer is assumed to have the record after `BLIND_WAIT`.
            let queries = waiting.iter().map(|server| has_value(server, &self.name, value));
            let mut answers = join_all(queries).await.into_iter();
            let is_late = start.elapsed() > BLIND_WAIT;
            waiting.retain(|_| !answers.next().flatten().unwrap_or(is_late));
        }

        sleep(ANYCAST_WAIT).await;
        Ok(())
    }

    /// Removes a value, and leaves the others.
    ///
    /// # Errors
    /// If the provider fails.
    pub async fn withdraw(&self, value: &str) -> Result<()> {
        let change = RecordChange::RemoveText(self.name.clone(), value.to_owned());
        self.client.apply(&[change]).await
    }
}

/// Whether a server may ask other servers for the answer.
#[derive(PartialEq, Eq)]
enum Recursion {
    Desired,
    Off,
}

/// Asks one server. Returns `None` if it does not answer, or will not say.
async fn ask(
    server: SocketAddr,
    recursion: Recursion,
    name: &str,
    kind: RecordType,
) -> Option<NameRecords> {
    let mut query = request(OpCode::Query, name, kind).ok()?;
    query.metadata.recursion_desired = recursion == Recursion::Desired;
    let response = over_udp_or_tcp(server, &encode(&query).ok()?).await.ok()?;

    let mut found = NameRecords::default();
    response.collect(name, &mut found);
    matches!(response.code(), ResponseCode::NoError | ResponseCode::NXDomain).then_some(found)
}

/// Returns whether a name server has a value, or `None` if none of its addresses answers.
async fn has_value(server: &str, name: &str, value: &str) -> Option<bool> {
    let addresses: Vec<_> = match server.parse::<SocketAddr>() {
        Ok(address) => vec![address],
        Err(_) => lookup_host((server, 53)).await.ok()?.collect(),
    };
    for address in addresses {
        if let Some(found) = ask(address, Recursion::Off, name, RecordType::TXT).await {
            return Some(found.texts.contains(value));
        }
    }
    None
}

/// Asks the machine's resolvers for a CNAME record, which the C library cannot do.
async fn resolve_alias(name: &str) -> Result<Option<String>> {
    let settings = tokio::fs::read_to_string("/etc/resolv.conf").await;
    for resolver in resolvers(&settings.unwrap_or_default()) {
        if let Some(found) = ask(resolver, Recursion::Desired, name, RecordType::CNAME).await {
            return Ok(found.alias);
        }
    }
    Err(Error::of_name(format!(
        "{name} is in none of the cluster's DNS zones, and no resolver of the leader says whether \
         it has a CNAME record"
    )))
}

fn resolvers(settings: &str) -> Vec<SocketAddr> {
    let addresses = settings.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        words.next().filter(|word| *word == "nameserver")?;
        words.next()?.parse::<IpAddr>().ok()
    });
    addresses.map(|ip| SocketAddr::new(ip, 53)).collect()
}
