//! Finds stored services that break the access rules.
//!
//! The rules apply to writes. An earlier release may have stored such a service, or the cluster may
//! have changed around it. It keeps getting tasks, and is reported as a problem.

use cluster_state::{Record, State};
use control_base::stacks::services_of;
use privileges::images::image_of;
use privileges::{escalation, spec};
use types::access::Stack;

use super::{endpoints, quota};

/// A broken rule. The text quotes nothing that is hidden from viewers.
pub struct Violation<'a> {
    /// The kind of problem.
    pub kind: &'static str,
    /// The kind and the name of the object.
    pub object: (&'static str, &'a str),
    /// The message, followed by a hint.
    pub text: String,
}

/// Returns all violations.
pub fn list(state: &State) -> Vec<Violation<'_>> {
    let mut violations = Vec::new();
    if state.stacks().is_empty() {
        return violations;
    }

    let mut report = |kind, object @ (object_kind, name), finding: Option<String>| {
        if let Some(finding) = finding {
            let text = format!("{object_kind} {name} {finding}");
            violations.push(Violation { kind, object, text });
        }
    };

    for service in state.services().iter() {
        let object = ("service", service.name());
        report("access-privileged", object, escalation::violation(state, &service.spec));
    }

    for stack in state.stacks().iter() {
        for service in services_of(state, stack) {
            let object = ("service", service.name());
            report("access-image", object, image_violation(state, stack, image_of(&service.spec)));
            report("access-grant", object, endpoints::violation(state, stack, &service.spec));
        }
        report("access-quota", ("stack", stack.name()), quota::violation(state, stack));
    }
    violations
}

/// Describes a plain image name that is also the tag of another owner's stored image.
fn image_violation(state: &State, stack: &Stack, image: &str) -> Option<String> {
    if types::image::is_stored(image) || spec::local_tag(state, stack, image).is_ok() {
        return None;
    }

    Some(format!(
        "names image {image}, so a node may run a stored image that does not belong to stack \
         {}\nhint: give the service a different image, or remove that tag from the node that \
         built it and push the image under a different name",
        stack.name()
    ))
}
