//! The DNS part of the Hetzner Cloud API, which changes one record set at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::try_join_all;
use http::Method;
use ingress_entry::records::{NameRecords, RecordChange, TTL};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::api::{Api, PAGES_MAX, collect, unquote};
use crate::error::{Error, Result};

pub(crate) const URL: &str = "https://api.hetzner.cloud/v1";

/// An action commonly takes 2 to 20 s.
const POLL_PERIOD: Duration = Duration::from_secs(2);
const ACTION_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Deserialize)]
struct Page {
    rrsets: Vec<RecordSet>,
    #[serde(default)]
    meta: Value,
}

#[derive(Deserialize)]
struct RecordSet {
    /// Relative to the zone; `@` for the apex.
    name: String,
    #[serde(rename = "type")]
    kind: String,
    ttl: Option<u32>,
    records: Vec<Record>,
}

#[derive(Deserialize)]
struct Record {
    value: String,
}

#[derive(Deserialize)]
struct WithAction {
    action: Action,
}

#[derive(Deserialize)]
pub(crate) struct Action {
    id: u64,
    status: String,
    #[serde(default)]
    error: Value,
}

pub(crate) struct Hetzner {
    pub(crate) api: Api,
    pub(crate) zone: String,
    /// Held while an action is polled. Polls count against the rate limit, and the actions of a
    /// pass end at about the same time, so the others then need only one each.
    pub(crate) polling: Mutex<()>,
}

impl Hetzner {
    fn relative<'a>(&self, name: &'a str) -> &'a str {
        let rest = name.strip_suffix(&self.zone);
        rest.and_then(|rest| rest.strip_suffix('.')).unwrap_or("@")
    }

    fn absolute(&self, name: &str) -> String {
        match name {
            "@" => self.zone.clone(),
            _ => format!("{}.{}", name.to_ascii_lowercase(), self.zone),
        }
    }

    /// Lists the record sets of one name, or of the whole zone.
    async fn sets(&self, name: Option<&str>) -> Result<Vec<RecordSet>> {
        let encode = |name| self.relative(name).replace('*', "%2A").replace('@', "%40");
        let filter = name.map(|name| format!("&name={}", encode(name))).unwrap_or_default();
        let zone = &self.zone;

        let mut sets = Vec::new();
        for number in 1..=PAGES_MAX {
            let path = format!("/zones/{zone}/rrsets?page={number}&per_page=50{filter}");
            let page: Page = self.api.get(&path).await?;
            sets.extend(page.rrsets);
            let next = page.meta["pagination"]["next_page"].as_u64();
            if next.is_none_or(|next| next == 0) {
                sets.retain(|set| name.is_none_or(|name| self.absolute(&set.name) == name));
                return Ok(sets);
            }
        }
        Err(self.api.too_many_pages())
    }

    pub(crate) async fn list(&self, name: Option<&str>) -> Result<BTreeMap<String, NameRecords>> {
        let mut names = BTreeMap::<_, NameRecords>::new();
        for set in self.sets(name).await? {
            let found = names.entry(self.absolute(&set.name)).or_default();
            for record in &set.records {
                collect(found, &set.kind, &record.value)?;
            }

            // As in a zone file, a target without a final dot is relative.
            let is_relative =
                set.records.first().is_some_and(|record| !record.value.ends_with('.'));
            if set.kind == "CNAME" && is_relative {
                found.alias = found.alias.take().map(|alias| self.absolute(&alias));
            }
        }
        Ok(names)
    }

    /// Starts an action on a record set, or the deletion of the set.
    async fn start(&self, name: &str, kind: &str, action: Option<(&str, Value)>) -> Result<Action> {
        let set = format!("/zones/{}/rrsets/{}/{kind}", self.zone, self.relative(name));
        let (method, path, body) = match action {
            Some((verb, body)) => (Method::POST, format!("{set}/actions/{verb}"), Some(body)),
            None => (Method::DELETE, set, None),
        };
        Ok(self.api.call::<WithAction>(method, &path, body).await?.action)
    }

    async fn act(&self, name: &str, kind: &str, action: Option<(&str, Value)>) -> Result<()> {
        self.wait_for(self.start(name, kind, action).await?).await
    }

    async fn wait_for(&self, mut action: Action) -> Result<()> {
        let started = Instant::now();
        let _turn = self.polling.lock().await;

        let mut polled = started;
        while action.status == "running" && polled < started + ACTION_TIMEOUT {
            sleep_until(polled + POLL_PERIOD).await;
            polled = Instant::now();
            action = self.api.get::<WithAction>(&format!("/actions/{}", action.id)).await?.action;
        }

        let Action { status, error, .. } = action;
        let detail = self.api.quote(error["message"].as_str().unwrap_or(&status));
        match status.as_str() {
            "success" => Ok(()),
            "running" => Err(Error::of_zone("Hetzner has not completed a change in two minutes")),
            _ => Err(Error::of_name(format!("Hetzner did not make the change ({detail})"))),
        }
    }

    /// Hetzner has no transactions. Additions do not wait for each other, so that they take effect
    /// almost together.
    pub(crate) async fn apply(&self, changes: &[RecordChange]) -> Result<()> {
        let mut running = Vec::new();
        for change in changes {
            if matches!(change, RecordChange::RemoveText(..)) {
                self.wait_for_all(std::mem::take(&mut running)).await?;
            }
            running.extend(self.begin(change).await?);
        }
        self.wait_for_all(running).await
    }

    async fn wait_for_all(&self, actions: Vec<Action>) -> Result<()> {
        try_join_all(actions.into_iter().map(|action| self.wait_for(action))).await.map(drop)
    }

    /// Begins a change, and returns its action unless the change is complete.
    pub(crate) async fn begin(&self, change: &RecordChange) -> Result<Option<Action>> {
        let (name, text, is_added) = match change {
            RecordChange::SetAddresses(name, addresses) => {
                return Box::pin(self.set_addresses(name, addresses)).await.map(|()| None);
            }
            RecordChange::AddAlias(name, target) => {
                let body = json!({"records": [{"value": format!("{target}.")}], "ttl": TTL});
                return self.start(name, "CNAME", Some(("add_records", body))).await.map(Some);
            }
            RecordChange::AddText(name, text) => (name, text, true),
            RecordChange::RemoveText(name, text) => (name, text, false),
        };

        let sets = self.sets(Some(name)).await?;
        let set = sets.iter().find(|set| set.kind == "TXT");
        let is_present = set.is_some_and(|s| s.records.iter().any(|r| unquote(&r.value) == *text));
        let mut body = json!({"records": [{"value": format!("\"{text}\"")}]});
        // An existing set keeps its TTL.
        if set.is_none() {
            body["ttl"] = TTL.into();
        }

        if is_added == is_present {
            return Ok(None);
        }
        let verb = if is_added { "add_records" } else { "remove_records" };
        self.start(name, "TXT", Some((verb, body))).await.map(Some)
    }

    async fn set_addresses(&self, name: &str, addresses: &BTreeSet<IpAddr>) -> Result<()> {
        let sets = self.sets(Some(name)).await?;
        let old = |kind: &str| sets.iter().find(|set| set.kind == kind);
        if old("CNAME").is_some() {
            self.act(name, "CNAME", None).await?;
        }

        let (v4, v6): (BTreeSet<IpAddr>, _) = addresses.iter().partition(|a| a.is_ipv4());
        let mut families = [("A", v4), ("AAAA", v6)];
        // Deletions come last, so that the name always has an address.
        families.sort_by_key(|(_, wanted)| wanted.is_empty());

        for (kind, wanted) in families {
            let records: Vec<_> =
                wanted.iter().map(|address| json!({"value": address.to_string()})).collect();
            match old(kind) {
                None if wanted.is_empty() => {}
                Some(_) if wanted.is_empty() => self.act(name, kind, None).await?,
                None => {
                    let body = json!({"records": records, "ttl": TTL});
                    self.act(name, kind, Some(("add_records", body))).await?;
                }
                Some(set) => {
                    let present = set.records.iter().filter_map(|r| r.value.parse().ok());
                    if present.collect::<BTreeSet<IpAddr>>() != wanted {
                        let body = json!({"records": records});
                        self.act(name, kind, Some(("set_records", body))).await?;
                    }
                    if set.ttl != Some(TTL) {
                        let body = json!({"ttl": TTL});
                        self.act(name, kind, Some(("change_ttl", body))).await?;
                    }
                }
            }
        }
        Ok(())
    }

    pub(crate) async fn name_servers(&self) -> Result<Vec<String>> {
        let answer: Value = self.api.get(&format!("/zones/{}", self.zone)).await?;
        let assigned = answer["zone"]["authoritative_nameservers"]["assigned"].as_array();
        let names = assigned.into_iter().flatten().filter_map(Value::as_str);
        Ok(names.map(str::to_owned).collect())
    }
}
