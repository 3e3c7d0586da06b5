//! SwarmKit's extensions, which define custom kinds of object, and the resources of those kinds.

use std::sync::Arc;

use cluster_state::{Draft, Key, State};
use types::{Annotations, Entropy, Extension, ExtensionId, Meta, Resource, ResourceId};
use wire::api;

use crate::crud;
use crate::error::ControlError;

type Result<T> = std::result::Result<T, ControlError>;

/// Registers a kind of resource.
pub fn create(
    draft: &mut Draft,
    annotations: Annotations,
    description: String,
    entropy: &mut dyn Entropy,
) -> Result<Arc<Extension>> {
    required_name(&annotations)?;
    let id = ExtensionId::random(entropy);
    let extension = Extension { id, meta: Meta::default(), annotations, description };
    crud::create(draft, extension, State::extensions)
}

/// Removes an extension that no resource belongs to.
pub fn remove(draft: &mut Draft, id: &str) -> Result<()> {
    let extension = crud::find(draft.state().extensions(), id)?.clone();
    let kind = &extension.annotations.name;
    if draft.state().resources().iter().any(|r| r.kind == *kind) {
        let text = format!("resources of kind {kind} exist; remove them first");
        return Err(ControlError::Precondition(text));
    }
    crud::remove(draft, Key::Extension(extension.id))
}

/// Creates a resource of a registered kind.
pub fn create_resource(
    draft: &mut Draft,
    request: api::CreateResourceRequest,
    entropy: &mut dyn Entropy,
) -> Result<Arc<Resource>> {
    let annotations = Annotations::from(request.annotations.unwrap_or_default());
    required_name(&annotations)?;
    let payload = request.payload.unwrap_or_default();
    let resource = Resource {
        id: ResourceId::random(entropy),
        meta: Meta::default(),
        annotations,
        kind: request.kind,
        payload_type_url: payload.type_url,
        payload: payload.value.into(),
    };
    crud::create(draft, resource, State::resources)
}

/// Changes the annotations (not the name) and the payload of a resource.
pub fn update_resource(
    draft: &mut Draft,
    request: api::UpdateResourceRequest,
) -> Result<Arc<Resource>> {
    let version = crud::version(request.resource_version)?;
    let found = crud::find(draft.state().resources(), &request.resource_id)?;
    let mut resource = Resource::clone(found);
    resource.meta.version = version;
    if let Some(annotations) = request.annotations.map(Annotations::from) {
        if annotations.name != resource.annotations.name {
            let text = "annotations.name: renaming a resource is not supported";
            return Err(ControlError::Argument(text.into()));
        }
        validate::counts(&annotations, Some(&resource.annotations))?;
        resource.annotations = annotations;
    }
    if let Some(payload) = request.payload {
        resource.payload_type_url = payload.type_url;
        resource.payload = payload.value.into();
    }
    crud::update(draft, resource, State::resources)
}

/// Removes a resource.
pub fn remove_resource(draft: &mut Draft, id: &str) -> Result<()> {
    let id = crud::find(draft.state().resources(), id)?.id;
    crud::remove(draft, Key::Resource(id))
}

/// Validates the annotations, which must include a name. Any printable text is a valid name,
/// because the names of extensions and resources are chosen by tools.
fn required_name(annotations: &Annotations) -> Result<()> {
    validate::counts(annotations, None)?;
    let why = match annotations.name.as_str() {
        "" => "is required",
        name if name.contains(char::is_control) => "must not contain control characters",
        _ => return Ok(()),
    };
    Err(ControlError::Argument(format!("annotations.name: {why}")))
}
