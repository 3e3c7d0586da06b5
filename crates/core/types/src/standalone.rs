//! Standalone containers: those of `docker run` that the cluster has placed.
//!
//! Each has a task without a service, which holds its name, its labels and its room on the node.
//! The task runs for as long as the container exists; clients start and stop that as they like.

use crate::node::PluginDescription;
use crate::task::{Runtime, Task};

/// Kind of runtime of such tasks, and the name of the plugin that a node lists if it takes them.
pub const KIND: &str = "standalone";

/// Kind of that plugin.
pub const PLUGIN_KIND: &str = "Runtime";

/// Label of such a container with the id of its task; classic Swarm's name.
pub const LABEL: &str = "com.docker.swarm.id";

/// What the payload of the runtime is.
const PAYLOAD: &str = "image";

/// The runtime of the task for a container of this image.
pub fn runtime(image: &str) -> Runtime {
    Runtime::Generic {
        kind: KIND.to_owned(),
        payload_type_url: PAYLOAD.to_owned(),
        payload: image.into(),
    }
}

/// The image, if a runtime was made by [`runtime`].
pub fn image(runtime: &Runtime) -> Option<&str> {
    match runtime {
        Runtime::Generic { kind, payload, .. } if kind == KIND => str::from_utf8(payload).ok(),
        _ => None,
    }
}

/// What a node lists if it takes such containers, and requests for its engine.
pub fn plugin() -> PluginDescription {
    PluginDescription {
        kind: PLUGIN_KIND.to_owned(),
        name: KIND.to_owned(),
    }
}

impl Task {
    /// Whether it is the task of a standalone container.
    pub fn is_standalone(&self) -> bool {
        self.service_id.is_none() && image(&self.spec().runtime).is_some()
    }

    /// Whether it only stands for a container that a client starts and stops: a standalone one, or
    /// one that is attached to a network. The cluster neither moves nor ends such a container.
    pub fn is_unmanaged(&self) -> bool {
        self.service_id.is_none() && self.spec().container().is_none()
    }
}
