//! Converts service and cluster options to and from labels.

use std::collections::BTreeMap;

use super::row::{Codec, Field, Setting};
use super::table::SETTINGS;
use crate::meta::Labels;
use crate::options::{ClusterOptions, OptionError, PREFIX, ServiceOptions};
use crate::route::Route;

type Result<T> = std::result::Result<T, OptionError>;

impl ServiceOptions {
    /// Removes the options from a service's labels and parses them.
    ///
    /// # Errors
    /// If a label with the prefix [`PREFIX`] is unknown or malformed. Some labels may have been
    /// removed by then.
    pub fn take(labels: &mut Labels) -> Result<Self> {
        let mut options = Self::default();
        for Setting { key, codec, .. } in SETTINGS {
            match (codec, &mut options.schedule) {
                (Codec::Service(field), _) => field.take(key, labels, &mut options)?,
                (Codec::Schedule(field), Some(schedule)) => field.take(key, labels, schedule)?,
                (Codec::Routes, _) => options.routes = take_routes(key, labels)?,
                _ => {}
            }
        }
        reject_unknown(labels)?;
        Ok(options)
    }

    /// Adds the options that are set to a service's labels.
    pub fn put(&self, labels: &mut Labels) {
        for Setting { key, codec, .. } in SETTINGS {
            match (codec, &self.schedule) {
                (Codec::Service(field), _) => field.put(key, labels, self),
                (Codec::Schedule(field), Some(schedule)) => field.put(key, labels, schedule),
                (Codec::Routes, _) => {
                    for (name, route) in &self.routes {
                        labels.insert(format!("{key}{name}"), route.to_string());
                    }
                }
                _ => {}
            }
        }
    }
}

impl ClusterOptions {
    /// Removes the options from the cluster's labels and parses them.
    ///
    /// # Errors
    /// See [`ServiceOptions::take`].
    pub fn take(labels: &mut Labels) -> Result<Self> {
        let mut options = Self::default();
        for Setting { key, codec, .. } in SETTINGS {
            if let Codec::Cluster(field) = codec {
                field.take(key, labels, &mut options)?;
            }
        }
        reject_unknown(labels)?;
        Ok(options)
    }

    /// Adds the options that are set to the cluster's labels.
    pub fn put(&self, labels: &mut Labels) {
        for Setting { key, codec, .. } in SETTINGS {
            if let Codec::Cluster(field) = codec {
                field.put(key, labels, self);
            }
        }
    }
}

impl<T> Field<T> {
    fn take(&self, key: &str, labels: &mut Labels, options: &mut T) -> Result<()> {
        let Some((key, text)) = labels.remove_entry(key) else {
            return Ok(());
        };
        (self.parse)(options, &text).map_err(|problem| OptionError { key, problem })
    }

    fn put(&self, key: &str, labels: &mut Labels, options: &T) {
        if let Some(text) = (self.format)(options) {
            labels.insert(key.to_owned(), text);
        }
    }
}

fn take_routes(prefix: &str, labels: &mut Labels) -> Result<BTreeMap<String, Route>> {
    let parse = |(key, text): (String, String)| match text.parse() {
        Ok(route) => Ok((key[prefix.len()..].to_owned(), route)),
        Err(problem) => Err(OptionError { key, problem }),
    };
    let routes = labels.extract_if(.., |key, _| key.starts_with(prefix));
    routes.map(parse).collect()
}

/// Rejects any remaining key with [`PREFIX`], so that a misspelled option is not silently ignored.
fn reject_unknown(labels: &Labels) -> Result<()> {
    match labels.range(PREFIX.to_owned()..).next() {
        Some((key, _)) if key.starts_with(PREFIX) => Err(OptionError {
            key: key.clone(),
            problem: format!(
                "no such option; keys that begin with {PREFIX:?} are set aside, choose another one"
            ),
        }),
        _ => Ok(()),
    }
}
