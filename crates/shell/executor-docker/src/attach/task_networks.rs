//! Shows the networks of tasks' containers with the cluster's names and ids. Tools such as
//! Portainer's agent look for their own container's networks among those of the cluster.

use std::collections::BTreeMap;

use dataplane::{ADDRESS_OPTION, NETWORK_OPTION, TASK_OPTION};
use overlay::SHORT_ID_LEN;
use serde_json::Value;

use super::rewrite::text;
use crate::LABEL_NETWORK_ID;

/// The cluster's name and id of the engine's networks, by the engine's name.
#[derive(Debug, Default)]
pub(super) struct TaskNetworks(BTreeMap<String, (String, String)>);

impl TaskNetworks {
    /// Builds the map from the engine's list of networks.
    pub(super) fn of(list: &Value) -> Self {
        let known = |network: &Value| {
            let engine_name = text(&network["Name"]);
            let id = network["Labels"][LABEL_NETWORK_ID].as_str()?;
            let (name, _) = engine_name.split_once(&format!(".{id:.SHORT_ID_LEN$}"))?;
            Some((engine_name.to_owned(), (name.to_owned(), id.to_owned())))
        };
        Self(list.as_array().into_iter().flatten().filter_map(known).collect())
    }

    /// Whether this JSON may describe the container of a task.
    pub(super) fn may_apply(json: &[u8]) -> bool {
        str::from_utf8(json).is_ok_and(|json| json.contains(executor::LABEL_TASK_ID))
    }

    /// Returns the engine's names for the networks that match a name, ID or ID prefix.
    pub(super) fn matching(&self, wanted: &str) -> Vec<&str> {
        let is_match = |(name, id): &(String, String)| {
            name == wanted || (wanted.len() >= SHORT_ID_LEN && id.starts_with(wanted))
        };
        let matching = self.0.iter().filter(|(_, known)| is_match(known));
        matching.map(|(engine_name, _)| engine_name.as_str()).collect()
    }

    /// Renames the networks in an inspection or a list row.
    pub(super) fn restore_client_view(&self, container: &mut Value) {
        if let Some(mode) = container.pointer_mut("/HostConfig/NetworkMode")
            && let Some((name, _)) = self.0.get(text(mode))
        {
            *mode = name.as_str().into();
        }

        let Some(Value::Object(networks)) = container.pointer_mut("/NetworkSettings/Networks")
        else {
            return;
        };
        for (engine_name, (name, id)) in &self.0 {
            // The engine may have a network of that name itself.
            if !networks.contains_key(name)
                && let Some(Value::Object(mut endpoint)) = networks.shift_remove(engine_name)
            {
                endpoint.insert("NetworkID".into(), id.as_str().into());
                if let Some(Value::Object(options)) = endpoint.get_mut("DriverOpts") {
                    let internal = [NETWORK_OPTION, TASK_OPTION, ADDRESS_OPTION];
                    options.retain(|key, _| !internal.contains(&key.as_str()));
                }
                networks.insert(name.clone(), endpoint.into());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_network_with_dots_in_its_name_and_a_service_of_its_own_is_renamed() {
        let (id, engine_name) = ("b4itwrchxitj0123456789abc", "my.net.b4itwrchxitj.web");
        let networks = TaskNetworks::of(&json!([
            {"Name": "bridge", "Labels": null},
            {"Name": engine_name, "Labels": {LABEL_NETWORK_ID: id}},
        ]));
        for wanted in ["my.net", id, &id[..SHORT_ID_LEN]] {
            assert_eq!(networks.matching(wanted), [engine_name]);
        }
        assert!(networks.matching("my").is_empty());
        let endpoint = json!({"NetworkID": "385b", "DriverOpts": {TASK_OPTION: "t"}});
        let mut container = json!({"NetworkSettings": {"Networks": {engine_name: endpoint}}});
        networks.restore_client_view(&mut container);
        let expected = json!({"my.net": {"NetworkID": id, "DriverOpts": {}}});
        assert_eq!(container["NetworkSettings"]["Networks"], expected);
    }
}
