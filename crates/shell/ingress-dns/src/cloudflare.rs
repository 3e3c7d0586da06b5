//! Cloudflare's API, in which each record has an ID.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use http::Method;
use ingress_entry::records::{NameRecords, RecordChange, TTL};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::OnceCell;

use crate::api::{Api, PAGES_MAX, collect, unquote};
use crate::error::{Error, Result};

pub(crate) const URL: &str = "https://api.cloudflare.com/client/v4";

#[derive(Deserialize)]
struct Page<T> {
    result: Vec<T>,
    result_info: Option<PageInfo>,
}

#[derive(Deserialize)]
struct PageInfo {
    total_pages: u64,
}

#[derive(Deserialize)]
struct Zone {
    id: String,
    name: String,
    name_servers: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Record {
    id: String,
    name: String,
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    content: String,
    proxied: Option<bool>,
}

pub(crate) struct Cloudflare {
    api: Api,
    name: String,
    zone: OnceCell<Zone>,
}

impl Cloudflare {
    pub(crate) fn new(api: Api, name: &str) -> Self {
        Self { api, name: name.to_owned(), zone: OnceCell::new() }
    }

    async fn zone(&self) -> Result<&Zone> {
        let name = &self.name;
        let find = || async {
            let page: Result<Page<Zone>> = self.api.get(&format!("/zones?name={name}")).await;
            let mut zones = page.map_err(Error::widened)?.result.into_iter();
            zones.find(|zone| zone.name == *name).ok_or_else(|| {
                Error::of_zone(format!("the token has access to no zone {name} at Cloudflare"))
            })
        };
        self.zone.get_or_try_init(find).await
    }

    /// Lists the records of one name, or of the whole zone.
    async fn records(&self, name: Option<&str>) -> Result<Vec<Record>> {
        let filter =
            name.map(|name| format!("&name={}", name.replace('*', "%2A"))).unwrap_or_default();
        let id = &self.zone().await?.id;

        let mut records = Vec::new();
        for number in 1..=PAGES_MAX {
            let path = format!("/zones/{id}/dns_records?page={number}&per_page=500{filter}");
            let page: Page<Record> = self.api.get(&path).await?;
            records.extend(page.result);
            if page.result_info.is_none_or(|info| number >= info.total_pages) {
                records.retain(|record| {
                    name.is_none_or(|name| record.name.eq_ignore_ascii_case(name))
                });
                return Ok(records);
            }
        }
        Err(self.api.too_many_pages())
    }

    pub(crate) async fn list(&self, name: Option<&str>) -> Result<BTreeMap<String, NameRecords>> {
        let mut names = BTreeMap::new();
        for record in self.records(name).await? {
            let found = names.entry(record.name.to_ascii_lowercase()).or_default();
            collect(found, &record.kind, &record.content)?;
        }
        Ok(names)
    }

    /// Cloudflare applies a batch in one transaction.
    pub(crate) async fn apply(&self, change: &RecordChange) -> Result<()> {
        let is_text =
            |record: &Record, text: &str| record.kind == "TXT" && unquote(&record.content) == text;
        let batch = match change {
            RecordChange::SetAddresses(name, addresses) => {
                address_batch(name, addresses, &self.records(Some(name)).await?)
            }
            RecordChange::AddText(name, text) => {
                if self.records(Some(name)).await?.iter().any(|record| is_text(record, text)) {
                    return Ok(());
                }
                let content = format!("\"{text}\"");
                json!({"posts": [{"name": name, "type": "TXT", "content": content, "ttl": TTL}]})
            }
            RecordChange::RemoveText(name, text) => {
                let records = self.records(Some(name)).await?;
                let matching = records.iter().filter(|record| is_text(record, text));
                json!({"deletes": Vec::from_iter(matching.map(|record| json!({"id": record.id})))})
            }
        };
        if ["deletes", "patches", "posts"].iter().all(|list| batch[list][0].is_null()) {
            return Ok(());
        }

        let path = format!("/zones/{}/dns_records/batch", self.zone().await?.id);
        let answer: Value = self.api.call(Method::POST, &path, Some(batch)).await?;
        match answer["success"].as_bool() {
            Some(true) => Ok(()),
            _ => Err(Error::of_name("Cloudflare did not confirm the change")),
        }
    }

    pub(crate) async fn name_servers(&self) -> Result<Vec<String>> {
        Ok(self.zone().await?.name_servers.clone().unwrap_or_default())
    }
}

fn address_batch(name: &str, addresses: &BTreeSet<IpAddr>, records: &[Record]) -> Value {
    let is_address_or_alias =
        |record: &&Record| ["A", "AAAA", "CNAME"].contains(&record.kind.as_str());
    let old: Vec<_> = records.iter().filter(is_address_or_alias).collect();
    // If the operator has put the name behind Cloudflare's proxy, it stays there.
    let is_proxied = old.iter().any(|record| record.proxied == Some(true));
    let describe = |address: &IpAddr| {
        json!({
            "name": name,
            "type": if address.is_ipv4() { "A" } else { "AAAA" },
            "content": address.to_string(),
            "proxied": is_proxied,
            // A proxied record has an automatic TTL, which is written as 1.
            "ttl": if is_proxied { 1 } else { TTL },
        })
    };

    let mut missing = addresses.clone();
    let mut deletes = Vec::new();
    let mut patches = Vec::new();
    for record in old {
        let address = record.content.parse::<IpAddr>().ok();
        match address.and_then(|address| missing.take(&address)) {
            // The patch makes the batch fail if another leader has deleted this record meanwhile.
            // Otherwise the deletions of the two could leave none.
            Some(address) => {
                let mut patch = describe(&address);
                patch["id"] = record.id.as_str().into();
                patches.push(patch);
            }
            None => deletes.push(json!({"id": record.id})),
        }
    }

    let posts: Vec<_> = missing.iter().map(describe).collect();
    json!({"deletes": deletes, "patches": patches, "posts": posts})
}
