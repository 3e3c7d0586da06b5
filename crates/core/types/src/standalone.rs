//! Standalone containers: containers from `docker run` that the cluster has scheduled.
//!
//! Each has a task without a service, which holds its name, labels and resource reservation. The
//! task counts as running while the container exists; clients start and stop the container.

use crate::task::{Runtime, Task};

/// The runtime kind of such tasks.
pub const KIND: &str = "standalone";

/// Classic Swarm's container label for the task ID.
pub const LABEL: &str = "com.docker.swarm.id";

/// A label in the spec of such a task: one line `SOURCE:TARGET` for each volume and host path that
/// the container can write to. An anonymous volume has an empty source.
pub const WRITES_LABEL: &str = "swarmctl.standalone.writes";

/// The payload type of the runtime.
const PAYLOAD: &str = "image";

/// The runtime of the task for a container of this image.
pub fn runtime(image: &str) -> Runtime {
    Runtime::Generic {
        kind: KIND.to_owned(),
        payload_type_url: PAYLOAD.to_owned(),
        payload: image.into(),
    }
}

/// Returns the image of a runtime that [`runtime`] created.
pub fn image(runtime: &Runtime) -> Option<&str> {
    match runtime {
        Runtime::Generic { kind, payload, .. } if kind == KIND => str::from_utf8(payload).ok(),
        _ => None,
    }
}

impl Task {
    /// Whether it is the task of a standalone container.
    pub fn is_standalone(&self) -> bool {
        self.service_id.is_none() && image(&self.spec().runtime).is_some()
    }

    /// Returns whether the task represents a standalone or attached container. Clients start and
    /// stop those, and the cluster never moves or stops them.
    pub fn is_unmanaged(&self) -> bool {
        self.service_id.is_none() && self.spec().container().is_none()
    }
}
