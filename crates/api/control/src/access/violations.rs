//! Finds stored services that break the access rules.
//!
//! The rules apply to writes. An earlier release may have stored such a service, or the cluster may
//! have changed around it. It keeps getting tasks, and is reported as a problem.

use cluster_state::{Record, State};

use super::images::image_of;
use super::{endpoints, escalation, quota, services_of, spec};

/// A broken rule. The text quotes nothing that is hidden from viewers.
pub(crate) struct Violation<'a> {
    /// The kind of problem.
    pub(crate) kind: &'static str,
    /// The kind and the name of the object.
    pub(crate) object: (&'static str, &'a str),
    /// The message, followed by a hint.
    pub(crate) text: String,
}

/// Returns all violations.
pub(crate) fn list(state: &State) -> Vec<Violation<'_>> {
    let mut all = Vec::new();
    if state.stacks().is_empty() {
        return all;
    }
    let mut add = |kind, object @ (object_kind, name), what: Option<String>| {
        let text = what.map(|what| format!("{object_kind} {name} {what}"));
        all.extend(text.map(|text| Violation { kind, object, text }));
    };
    for service in state.services().iter() {
        let what = escalation::violation(state, &service.spec);
        add("access-privileged", ("service", service.name()), what);
    }
    for stack in state.stacks().iter() {
        for service in services_of(state, stack) {
            let (object, image) = (("service", service.name()), image_of(&service.spec));
            let is_foreign =
                !types::image::is_stored(image) && spec::local_tag(state, stack, image).is_err();
            let what = is_foreign.then(|| {
                format!(
                    "names image {image}, so a node may run a stored image that does not belong \
                     to stack {}\nhint: give the service a different image, or remove that tag \
                     from the node that built it and push the image under a different name",
                    stack.name()
                )
            });
            add("access-image", object, what);
            let what = endpoints::violation(state, stack, &service.spec);
            add("access-grant", object, what);
        }
        let what = quota::violation(state, stack);
        add("access-quota", ("stack", stack.name()), what);
    }
    all
}
