//! `image …`: images that the managers store.

pub(crate) mod lost;
pub(crate) mod newer;
pub(crate) mod platforms;
pub(crate) mod push;

use clap::Subcommand;
use serde_json::json;
use types::Timestamp;
use wire::swarm::v1::{
    ImageKind, ImageSummary, ListImagesRequest, PruneImagesRequest, RemoveImageRequest,
    RemoveImagesResponse,
};

use crate::client::{Client, call};
use crate::error::{CliError, EXIT_FAILED, Result};
use crate::out::listing::{ListArgs, Listing, Row};
use crate::out::{self, human};
use crate::parse::filter::Filters;

/// Commands for images.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Store images of the local Docker Engine in the cluster, without a registry
    Push(push::PushArgs),
    /// List the images that the cluster stores
    #[command(alias = "list")]
    Ls {
        #[command(flatten)]
        list: ListArgs,
    },
    /// Remove stored images
    #[command(alias = "remove")]
    Rm {
        /// Remove the name of an image that a service uses; its data stays
        #[arg(short, long)]
        force: bool,
        /// Names or IDs
        #[arg(required = true, value_name = "IMAGE")]
        images: Vec<String>,
    },
    /// Remove stored images that have no name and that no service uses
    Prune {
        /// Also remove unused images that have a name
        #[arg(short, long)]
        all: bool,
    },
}

/// Runs an `image` subcommand.
pub(crate) async fn run(client: &Client, command: Command) -> Result<()> {
    match command {
        Command::Push(args) => push::run(client, &args).await,
        Command::Ls { list } => ls(client, &list).await,
        Command::Rm { force, images } => rm(client, images, force).await,
        Command::Prune { all } => {
            let request = PruneImagesRequest { all };
            let pruned = call("prune images", client.image_store().prune(request)).await?;
            print_removed(&pruned)?;
            let space = human::bytes(pruned.reclaimed_bytes);
            out::print(&format!("Reclaimed on each manager: {space}"))
        }
    }
}

/// Removes images. Continues after a failure, as `docker image rm` does.
async fn rm(client: &Client, images: Vec<String>, force: bool) -> Result<()> {
    let mut result = Ok(());
    for name in images {
        let attempt = format!("remove image {name}");
        let request = RemoveImageRequest { name, force };
        match call(&attempt, client.image_store().remove(request)).await {
            Ok(removed) => print_removed(&removed)?,
            Err(error) => {
                out::note_with_hints(&format!("swarmctl: {error}"));
                result = Err(CliError::Ended(EXIT_FAILED.into()));
            }
        }
    }
    result
}

fn print_removed(removed: &RemoveImagesResponse) -> Result<()> {
    let untagged = removed.untagged.iter().map(|name| ("Untagged", name));
    let deleted = removed.deleted.iter().map(|name| ("Deleted", name));
    let mut lines = untagged.chain(deleted);
    lines.try_for_each(|(what, name)| out::print(&format!("{what}: {name}")))
}

async fn ls(client: &Client, args: &ListArgs) -> Result<()> {
    let filters = Filters::parse(&args.filter, &["name", "service"])?;
    let passes_filter = |key: &str, matches: &dyn Fn(&str) -> bool| {
        filters.get(key).is_empty() || filters.get(key).iter().any(|wanted| matches(wanted))
    };

    let request = ListImagesRequest {};
    let listed = call("list images", client.image_store().list(request)).await?;
    let shown = listed.images.iter().filter(|image| {
        passes_filter("name", &|prefix| image.name.starts_with(prefix))
            && passes_filter("service", &|name| image.services.iter().any(|s| s == name))
    });

    let listing = Listing {
        columns: &[
            ("Name", "IMAGE"),
            ("ID", "ID"),
            ("Status", "STATUS"),
            ("Platform", "PLATFORM"),
            ("Size", "SIZE"),
            ("Pushed", "PUSHED"),
            ("Copies", "COPIES"),
            ("Services", "SERVICES"),
        ],
        extra: &[("Digest", "DIGEST"), ("Projects", "PROJECTS")],
        table: None,
        rows: shown.map(|image| row(image, listed.managers)).collect(),
    };
    out::list(&listing, args)?;

    for image in listed.images.iter().filter(|image| image.copies == 0) {
        out::note(&format!("warning: no reachable manager has all of image {}", image.name));
    }
    for warning in &listed.warnings {
        out::note(&format!("warning: {warning}"));
    }
    Ok(())
}

/// Warns that a state backup omits the data of pushed images, if the cluster has such images.
pub(crate) async fn warn_of_backup(client: &Client) {
    let listed = call("list images", client.image_store().list(ListImagesRequest {})).await;
    let images = listed.unwrap_or_default().images;
    if images.iter().any(|image| image.kind() != ImageKind::Copy) {
        out::note("warning: the backup has the names of pushed images, but not their data");
    }
}

/// The digits of a digest that Docker shows.
fn short_id(digest: &str) -> String {
    let digits = digest.trim_start_matches("sha256:");
    digits.chars().take(12).collect()
}

fn row(image: &ImageSummary, managers: u32) -> Row {
    let status = match image.kind() {
        ImageKind::Tagged => "tagged",
        ImageKind::Untagged => "untagged",
        ImageKind::Copy => "registry copy",
    };
    let pushed = human::ago(Timestamp(image.pushed_at_ns), human::now());
    let fields = [
        ("Name", json!(image.name.split('@').next())),
        ("ID", json!(short_id(&image.digest))),
        ("Digest", json!(image.digest)),
        ("Status", json!(status)),
        ("Platform", json!(image.platform)),
        ("Size", json!(human::bytes(image.size_bytes))),
        ("Pushed", json!(pushed)),
        ("Copies", json!(format!("{}/{managers}", image.copies))),
        ("Services", json!(image.services.join(","))),
        ("Projects", json!(image.projects.join(","))),
    ];
    Row::from_iter(fields.map(|(key, value)| (key.to_owned(), value)))
}
