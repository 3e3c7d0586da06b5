//! Lists the engine's managed plugins, which the node reports for placement. `/info` lists only
//! built-in and legacy plugins.

use bollard::errors::Error;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::timeout;
use types::node::PluginDescription;

use crate::engine::Engine;
use crate::image_list::REFRESH_TIMEOUT;

/// The cached drivers of managed plugins.
#[derive(Debug, Default)]
pub(crate) struct Plugins(Mutex<Vec<PluginDescription>>);

impl Plugins {
    /// Returns the drivers of enabled plugins, or the previous list if the engine does not respond
    /// in time.
    pub(crate) async fn drivers(&self, engine: &Engine) -> Vec<PluginDescription> {
        let mut last = self.0.lock().await;
        match timeout(REFRESH_TIMEOUT, listed(engine)).await {
            Ok(Ok(plugins)) => *last = drivers(&plugins),
            Ok(Err(error)) => tracing::debug!(%error, "cannot list the plugins"),
            Err(_) => tracing::debug!("listing the plugins takes too long"),
        }
        last.clone()
    }
}

/// Returns the plugin list as raw JSON. bollard's model rejects the whole list if a plugin has a
/// variable, mount or device without a value.
async fn listed(engine: &Engine) -> Result<Value, Error> {
    match engine.docker().list_plugins(None).await {
        Ok(plugins) => Ok(serde_json::to_value(plugins)?),
        Err(Error::JsonDataError { contents, .. }) => Ok(serde_json::from_str(&contents)?),
        Err(error) => Err(error),
    }
}

fn drivers(plugins: &Value) -> Vec<PluginDescription> {
    let enabled = |plugin: &&Value| plugin["Enabled"] == true;
    let of_one = |plugin: &Value| {
        let interfaces = plugin["Config"]["Interface"]["Types"].as_array();
        let kinds = interfaces.into_iter().flatten().filter_map(Value::as_str);
        let name = plugin["Name"].as_str().unwrap_or_default().to_owned();
        let described = kinds
            .filter_map(kind)
            .map(|kind| PluginDescription { kind: kind.to_owned(), name: name.clone() });
        described.collect::<Vec<_>>()
    };
    let plugins = plugins.as_array().into_iter().flatten();
    plugins.filter(enabled).flat_map(of_one).collect()
}

/// Returns the plugin type in a node description for an interface such as `docker.logdriver/1.0`.
fn kind(interface: &str) -> Option<&'static str> {
    let (name, _version) = interface.split_once('/')?;
    match name {
        "docker.volumedriver" => Some("Volume"),
        "docker.networkdriver" => Some("Network"),
        "docker.logdriver" => Some("Log"),
        _ => None,
    }
}
