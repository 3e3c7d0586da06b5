//! `--images-from`: takes the images that another project has built.

use std::collections::{BTreeMap, BTreeSet};

use compose::{Service, Stack};
use deploy::builds::Built;
use manager_client::pin;
use types::image::{is_stored, short_name};
use wire::api;
use wire::swarm::v1::{CopyBuildRequest, ImageOrigin};

use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::out;
use crate::resolve::Named;
use crate::service::update::image_of;

/// The references in the source project, by the names of the images in this one.
type Originals = BTreeMap<String, String>;

/// Stages the images for the project, as if it had built them.
pub(crate) async fn stage(
    client: &Client,
    stack: &Stack,
    source: &str,
    built: &mut Built,
) -> Result<()> {
    for (name, source_reference) in find_all(client, stack, source).await? {
        let attempt = format!("take image {name} from project {source}");
        out::note(&format!("taking image {name} from project {source}"));

        let request = CopyBuildRequest {
            project: stack.name.clone(),
            name,
            source_project: source.to_owned(),
            source_reference,
            checkout: deploy::release::checkout_of_choice(&stack.dir),
        };
        built.insert(call(&attempt, client.image_store().copy_build(request)).await?.reference);
    }
    Ok(())
}

/// Prints the images that would be taken, and returns them as the files name them.
pub(crate) async fn preview(
    client: &Client,
    stack: &Stack,
    source: &str,
) -> Result<BTreeSet<String>> {
    let originals = find_all(client, stack, source).await?;
    for (name, reference) in &originals {
        out::note(&format!("would take image {name} from project {source}: {reference}"));
    }

    let images = stack.services.iter().map(|service| service.image.clone());
    Ok(images.filter(|image| originals.contains_key(&short_name(image))).collect())
}

/// Finds the images. The source must have one for each service with a build section.
async fn find_all(client: &Client, stack: &Stack, source: &str) -> Result<Originals> {
    let deployed = deploy::services(client, Some(source)).await?;
    let refuse = |what: &str| {
        Err(CliError::Failed(format!(
            "project {source} has built no image {what}; nothing was changed\nhint: check the name \
             of the project, and build the image there first"
        )))
    };

    let mut originals = Originals::new();
    for service in stack.services.iter().filter(|service| !service.image.contains('@')) {
        let counterpart =
            service.name.strip_prefix(&stack.name).map(|end| format!("{source}{end}"));
        let counterpart =
            deployed.iter().find(|other| Some(other.name()) == counterpart.as_deref());

        let name = short_name(&service.image);
        if let Some(reference) = find(client, stack, service, source, counterpart).await? {
            originals.entry(name).or_insert(reference);
        }
    }

    let mut built = stack.services.iter().filter(|service| is_built(stack, service));
    match built.find(|service| !originals.contains_key(&short_name(&service.image))) {
        Some(missing) => refuse(&format!("for service {}", missing.name)),
        None if originals.is_empty() => refuse("that these services use"),
        None => Ok(originals),
    }
}

/// `stack deploy` reads no build section, but knows the images that have one.
fn is_built(stack: &Stack, service: &Service) -> bool {
    service.build.is_some() || stack.built_images.contains(&service.image)
}

/// Returns the source's own build for a service, or else the stored image that it runs.
async fn find(
    client: &Client,
    stack: &Stack,
    service: &Service,
    source: &str,
    counterpart: Option<&api::Service>,
) -> Result<Option<String>> {
    let running = counterpart.map(|other| image_of(other.spec.as_ref()));
    let running = running.filter(|image| is_stored(image));

    // A built image may have another name there, through the project's name or a variable.
    let own_prefix = format!("{}-", stack.name.to_lowercase());
    let name = match (&service.build, running, service.image.strip_prefix(&own_prefix)) {
        (_, Some(running), _) if is_built(stack, service) => short_name(running),
        (Some(build), None, Some(end)) if !build.has_image => {
            format!("{}-{end}", source.to_lowercase())
        }
        _ => service.image.clone(),
    };

    Ok(match pin::stored(client, source, &name).await? {
        Some(own) if own.origin == ImageOrigin::Own => Some(own.pinned.reference().to_owned()),
        _ => running.filter(|image| short_name(image) == short_name(&name)).map(str::to_owned),
    })
}
