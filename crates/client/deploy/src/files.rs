//! Lists and creates the secrets and configs of a plan.

use compose::FileKind;
use deploy_plan::{File, StoredFile};
use docker_cli::parse::filter::Filters;
use manager_client::client::Client;
use manager_client::error::Result;
use manager_client::out;
use manager_client::secret_config::{Entry, Kind, NewEntry};

use crate::seeds::Upload;

pub(crate) fn kind(kind: FileKind) -> Kind {
    match kind {
        FileKind::Secret => Kind::Secret,
        FileKind::Config => Kind::Config,
    }
}

pub(crate) fn entry(file: &File) -> NewEntry {
    NewEntry {
        name: file.name.clone(),
        labels: file.labels.clone(),
        data: file.data.clone(),
        templating: file.templating.clone(),
    }
}

pub(crate) async fn with_prefix(
    client: &Client,
    file_kind: FileKind,
    prefix: &str,
) -> Result<Vec<StoredFile>> {
    let filters = Filters::parse(&[format!("name={prefix}")], &["name"])?;
    let listed = kind(file_kind).list(client, &filters).await?.into_iter();
    Ok(listed.map(|Entry { id, name, labels, .. }| StoredFile { id, name, labels }).collect())
}

/// Creates a file, and returns its ID. `upload` is the archive of a ticket.
pub(crate) async fn create(
    client: &Client,
    file: &File,
    upload: Option<&Upload>,
) -> Result<String> {
    let id = match upload {
        Some(upload) => upload.send(client, &entry(file)).await?,
        None => kind(file.kind).create(client, &entry(file)).await?,
    };
    out::print(&format!("created {} {}", file.kind.name(), file.name))?;
    Ok(id)
}

/// Gives an existing object the labels of its file.
pub(crate) async fn relabel(client: &Client, file: &File, stored: &StoredFile) -> Result<()> {
    if stored.labels == file.labels {
        return Ok(());
    }

    let kind = kind(file.kind);
    kind.relabel(client, &kind.find(client, &stored.id).await?, &entry(file)).await
}
