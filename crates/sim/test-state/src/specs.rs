//! Builds the specs of services.

use types::container::Mount;
use types::naming::STACK_LABEL;
use types::one_off::{self, OneOff};
use types::{Annotations, ContainerSpec, ServiceMode, ServiceSpec};

/// Returns a service with one replica of `app:1`. A name like `shop_web` puts it into stack `shop`.
pub fn service(name: &str) -> ServiceSpec {
    let spec = ServiceSpec { annotations: annotations(name), ..ServiceSpec::default() };
    spec.with_replicas(1).with_image("app:1")
}

/// Returns a name, with the label of the stack that it begins with.
pub(crate) fn annotations(name: &str) -> Annotations {
    let mut annotations = Annotations::named(name);
    if let Some((stack, _)) = name.split_once('_') {
        annotations.labels.insert(STACK_LABEL.to_owned(), stack.to_owned());
    }
    annotations
}

/// Edits a spec within an expression.
pub trait EditSpec: Sized {
    /// Applies any edit.
    #[must_use]
    fn with(self, edit: impl FnOnce(&mut ServiceSpec)) -> Self;

    /// Edits the container.
    #[must_use]
    fn with_container(self, edit: impl FnOnce(&mut ContainerSpec)) -> Self {
        self.with(|spec| edit(spec.task.container_mut().expect("the spec has a container")))
    }

    /// Sets the image.
    #[must_use]
    fn with_image(self, image: &str) -> Self {
        self.with_container(|container| image.clone_into(&mut container.image))
    }

    /// Sets the number of replicas.
    #[must_use]
    fn with_replicas(self, replicas: u64) -> Self {
        self.with(|spec| spec.mode = ServiceMode::Replicated { replicas })
    }

    /// Adds a mount.
    #[must_use]
    fn with_mount(self, mount: Mount) -> Self {
        self.with_container(|container| container.mounts.push(mount))
    }

    /// Sets a label of the service.
    #[must_use]
    fn with_label(self, key: &str, value: &str) -> Self {
        self.with(|spec| spec.annotations.labels.extend([(key.to_owned(), value.to_owned())]))
    }

    /// Sets a label of the container.
    #[must_use]
    fn with_container_label(self, key: &str, value: &str) -> Self {
        self.with_container(|container| container.labels.extend([(key.into(), value.into())]))
    }

    /// Adds a route, in the syntax of `--route`.
    #[must_use]
    fn with_route(self, route: &str) -> Self {
        self.with(|spec| {
            let name = format!("route-{}", spec.options.routes.len());
            spec.options.routes.insert(name, route.parse().expect("the route is valid"));
        })
    }

    /// Turns the service into a one-off command, as `compose run` creates it.
    #[must_use]
    fn with_one_off_command(self) -> Self {
        self.with_container_label(one_off::LABEL, OneOff::Attached.as_str())
            .with(|spec| spec.mode = ServiceMode::GlobalJob)
    }

    /// Adds a placement constraint.
    #[must_use]
    fn with_constraint(self, constraint: &str) -> Self {
        self.with(|spec| {
            spec.task.placement.get_or_insert_default().constraints.push(constraint.to_owned());
        })
    }
}

impl EditSpec for ServiceSpec {
    fn with(mut self, edit: impl FnOnce(&mut ServiceSpec)) -> Self {
        edit(&mut self);
        self
    }
}
