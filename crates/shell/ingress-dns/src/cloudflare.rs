//! Cloudflare's API, in which each record has an ID.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use http::Method;
use idna::punycode;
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
            for spelling in spellings(name) {
                let page: Result<Page<Zone>> =
                    self.api.get(&format!("/zones?name={spelling}")).await;
                let mut zones = page.map_err(Error::widened)?.result.into_iter();
                if let Some(zone) = zones.find(|zone| to_ascii(&zone.name) == *name) {
                    return Ok(zone);
                }
            }
            Err(Error::of_zone(format!("the token has access to no zone {name} at Cloudflare")))
        };
        self.zone.get_or_try_init(find).await
    }

    /// Lists the records of one name, or of the whole zone.
    async fn records(&self, name: Option<&str>) -> Result<Vec<Record>> {
        let Some(name) = name else {
            return self.pages("").await;
        };

        for spelling in spellings(name) {
            let mut records = self.pages(&format!("&name={spelling}")).await?;
            records.retain(|record| to_ascii(&record.name) == name);
            if !records.is_empty() {
                return Ok(records);
            }
        }
        Ok(Vec::new())
    }

    async fn pages(&self, filter: &str) -> Result<Vec<Record>> {
        let id = &self.zone().await?.id;

        let mut records = Vec::new();
        for number in 1..=PAGES_MAX {
            let path = format!("/zones/{id}/dns_records?page={number}&per_page=500{filter}");
            let page: Page<Record> = self.api.get(&path).await?;
            records.extend(page.result);
            if page.result_info.is_none_or(|info| number >= info.total_pages) {
                return Ok(records);
            }
        }
        Err(self.api.too_many_pages())
    }

    pub(crate) async fn list(&self, name: Option<&str>) -> Result<BTreeMap<String, NameRecords>> {
        let mut names = BTreeMap::new();
        for record in self.records(name).await? {
            let found = names.entry(to_ascii(&record.name)).or_default();
            collect(found, &record.kind, &record.content)?;
        }
        Ok(names)
    }

    /// Returns the batch for one change, whose lists may be empty or absent.
    async fn batch_for(&self, change: &RecordChange) -> Result<Value> {
        let is_text =
            |record: &Record, text: &str| record.kind == "TXT" && unquote(&record.content) == text;
        Ok(match change {
            RecordChange::AddAlias(name, target) => {
                json!({"posts": [{"name": name, "type": "CNAME", "content": target, "ttl": TTL}]})
            }
            RecordChange::SetAddresses(name, addresses) => {
                address_batch(name, addresses, &self.records(Some(name)).await?)
            }
            RecordChange::AddText(name, text) => {
                if self.records(Some(name)).await?.iter().any(|record| is_text(record, text)) {
                    return Ok(Value::Null);
                }
                let content = format!("\"{text}\"");
                json!({"posts": [{"name": name, "type": "TXT", "content": content, "ttl": TTL}]})
            }
            RecordChange::RemoveText(name, text) => {
                let records = self.records(Some(name)).await?;
                let matching = records.iter().filter(|record| is_text(record, text));
                json!({"deletes": Vec::from_iter(matching.map(|record| json!({"id": record.id})))})
            }
        })
    }

    /// Cloudflare applies a batch in one transaction.
    pub(crate) async fn apply(&self, changes: &[RecordChange]) -> Result<()> {
        let mut batch = BTreeMap::<&str, Vec<Value>>::new();
        for change in changes {
            let part = self.batch_for(change).await?;
            for list in ["deletes", "patches", "posts"] {
                for entry in part[list].as_array().into_iter().flatten() {
                    batch.entry(list).or_default().push(entry.clone());
                }
            }
        }
        if batch.is_empty() {
            return Ok(());
        }

        let path = format!("/zones/{}/dns_records/batch", self.zone().await?.id);
        let answer: Value = self.api.call(Method::POST, &path, Some(json!(batch))).await?;
        match answer["success"].as_bool() {
            Some(true) => Ok(()),
            _ => Err(Error::of_name("Cloudflare did not confirm the change")),
        }
    }

    pub(crate) async fn name_servers(&self) -> Result<Vec<String>> {
        Ok(self.zone().await?.name_servers.clone().unwrap_or_default())
    }
}

/// Returns a name as the cluster stores it. Cloudflare writes internationalized names in Unicode.
fn to_ascii(name: &str) -> String {
    convert_labels(&name.to_ascii_lowercase(), |label| {
        if label.is_ascii() { None } else { Some(format!("xn--{}", punycode::encode_str(label)?)) }
    })
}

fn to_unicode(name: &str) -> String {
    convert_labels(name, |label| punycode::decode_to_string(label.strip_prefix("xn--")?))
}

/// Keeps the labels for which `convert` returns `None`. The library's functions for whole names
/// need Unicode tables, which this build omits.
fn convert_labels(name: &str, convert: impl Fn(&str) -> Option<String>) -> String {
    let labels = name.split('.').map(|label| convert(label).unwrap_or_else(|| label.to_owned()));
    labels.collect::<Vec<_>>().join(".")
}

/// Returns a name in Punycode and, if that differs, in Unicode. Both are encoded for a query.
fn spellings(name: &str) -> Vec<String> {
    let encode_byte = |byte: u8| {
        if byte.is_ascii() && byte != b'*' {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02X}")
        }
    };

    let unicode = to_unicode(name);
    let mut spellings: Vec<String> =
        [name, &unicode].map(|text| text.bytes().map(encode_byte).collect()).into();
    spellings.dedup();
    spellings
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
