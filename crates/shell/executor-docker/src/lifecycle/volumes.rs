//! Gets a task's volumes ready for its container.

use bollard::models::{ContainerCreateBody, Mount as EngineMount};
use bollard::query_parameters::RemoveContainerOptionsBuilder;
use executor::{ExecError, TaskRun};
use types::assignment::keeps_image_volumes;
use types::container::Mount;
use types::{host_path, image_volume};
use volume_claims::continuity::is_plain_anonymous;

use super::Lifecycle;
use crate::engine::{is_not_found, root_cause};
use crate::tasks::Entry;
use crate::volumes::gate::{Gate, plain_mount};
use crate::volumes::{dropped, file, image, joining, refresh, unnamed};

/// The result of adding the volumes of a task's image.
pub(super) enum ImageVolumes {
    None,
    /// It holds those that lie inside a replicated mount.
    Added(Vec<EngineMount>),
    /// The image is not on the node, in the engine's words.
    Unknown(String),
}

impl Lifecycle {
    /// Adds named mounts for the volumes that only the task's image declares, that an earlier
    /// image has filled, or that its spec leaves without a name, if it keeps them.
    pub(super) async fn add_image_volumes(
        &self,
        run: &TaskRun,
        mounts: &[Mount],
        body: &mut ContainerCreateBody,
    ) -> Result<ImageVolumes, ExecError> {
        if !keeps_image_volumes(&run.task) {
            return Ok(ImageVolumes::None);
        }
        let name = body.image.as_deref().unwrap_or_default();
        let found = match self.engine.inspect_image(name).await {
            Ok(found) => found,
            Err(e) if is_not_found(&e) => return Ok(ImageVolumes::Unknown(root_cause(&e))),
            Err(e) => return Err(self.engine.query_error("cannot inspect the image", &e)),
        };
        let mut paths = found.config.and_then(|config| config.volumes).unwrap_or_default();
        let (anonymous, others): (Vec<_>, Vec<_>) =
            mounts.iter().cloned().partition(is_plain_anonymous);
        paths.extend(anonymous.into_iter().map(|mount| mount.target));
        let mounts = &others[..];

        // A named volume would make updates stop the old task first, for files that nobody needs.
        if !image_volume::are_asked_for(&run.task.service_spec) {
            paths.retain(|path| !host_path::is_disposable(path));
        }
        let earlier = Box::pin(dropped::paths(&self.engine, run, mounts, &paths)).await?;
        paths.extend(earlier);

        let named = image::mounts(run, mounts, &paths);
        if named.is_empty() {
            return Ok(ImageVolumes::None);
        }
        Box::pin(unnamed::carry_over(&self.engine, run, &named)).await?;

        let replicable = joining::inside_replicated(&named, mounts);
        image::replace_anonymous(body, named);
        Ok(ImageVolumes::Added(replicable))
    }

    /// Records which files the engine has copied into those image volumes of a task's new container
    /// that were empty before.
    pub(super) async fn record_image_files(&self, run: &TaskRun, were_empty: &[String]) {
        if were_empty.iter().any(|name| image_volume::parse(name).is_some())
            && let Some(id) = self.tasks.entry(run.id()).container()
            && let Ok(Some(container)) = self.inspect(&id).await
        {
            refresh::record(&self.engine, &container, were_empty).await;
        }
    }

    /// Removes a container that has not run, if one of its volumes has only the files of another
    /// image, and empties that volume.
    ///
    /// # Errors
    /// [`ExecError::NotFound`] if the container must be created again.
    pub(super) async fn refresh_image_volumes(
        &self,
        run: &TaskRun,
        entry: &Entry,
    ) -> Result<(), ExecError> {
        if !keeps_image_volumes(&run.task) || entry.observed().lacks_image_volumes {
            return Ok(());
        }
        let Some(id) = entry.container() else {
            return Ok(());
        };
        let Some(container) = self.inspect(&id).await? else {
            return Ok(());
        };
        let outdated = refresh::outdated(&self.engine, &container).await;
        if outdated.is_empty() {
            return Ok(());
        }

        let options = RemoveContainerOptionsBuilder::default().force(true).v(true);
        let docker = self.engine.docker();
        if let Err(error) = docker.remove_container(&id, Some(options.build())).await
            && !is_not_found(&error)
        {
            return Err(self.engine.query_error("cannot remove the container", &error));
        }
        entry.set_container(None);
        entry.observed().never_ran = true;

        refresh::discard(outdated).await;
        Err(ExecError::NotFound(run.id()))
    }

    /// Waits until the image volumes inside replicated mounts are ready for the container.
    pub(super) async fn await_replication(&self, volumes: &ImageVolumes) -> Result<(), ExecError> {
        let ImageVolumes::Added(replicable) = volumes else {
            return Ok(());
        };
        joining::offer(&self.engine, replicable).await?;

        let names = replicable.iter().filter_map(|mount| mount.source.as_deref());
        let mounts: Vec<_> = names.map(plain_mount).collect();
        Gate::of(&self.engine, &mounts).await?.wait().await
    }

    /// Gives new volumes their initial content, and mounts the single files among them that the
    /// engine cannot mount itself.
    pub(super) async fn fill_volumes(
        &self,
        run: &TaskRun,
        mounts: &[Mount],
        body: &mut ContainerCreateBody,
    ) -> Result<(), ExecError> {
        let engine = &self.engine;
        let offset = self.files.offset();
        let filled = self.seeder.fill(engine, &self.images.loader, run, mounts, offset);
        Box::pin(filled).await?;
        add(body, file::mounts(engine, run.id(), mounts).await?);
        Ok(())
    }
}

fn add(body: &mut ContainerCreateBody, mounts: Vec<EngineMount>) {
    if !mounts.is_empty() {
        let host = body.host_config.get_or_insert_default();
        host.mounts.get_or_insert_default().extend(mounts);
    }
}
