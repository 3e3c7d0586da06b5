//! The calls of `swarm.v1.ImageStore`. The rules are in `control::image`.

use cluster_state::State;
use control::image::copies::RegistryCopy;
use control::image::{self, builds, meaning};
use raft_store::entropy::SystemEntropy;
use raft_store::offload::{blocking, blocking_if_large};
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, Streaming};
use transport::Caller;
use types::NodeRole;
use types::image::{Blob, ImageKind, Manifest};
use wire::swarm::v1 as pb;

use super::peers::{malformed, next_chunk};
use super::{ImageStore, Push, Pushed, locked};

type Reply<T> = Result<Response<T>, Status>;

/// Reads the manifest of a push, whose name is a tag.
fn parse_push_manifest(state: &State, sent: pb::ImageManifest) -> Result<Manifest, Status> {
    let mut manifest = Manifest::try_from(sent).map_err(malformed)?;
    if manifest.name.contains('@') {
        return Err(malformed("the name of a pushed image cannot have a digest"));
    }
    manifest.name = types::image::short_name(&manifest.name);
    image::complete_layers(state, &mut manifest);
    image::lists::identify(&mut manifest);
    Ok(manifest)
}

/// Returns whether a service that must not get an image of a project has its plain name.
fn is_name_exposed(state: &State, project: &str, reference: &str) -> bool {
    privileges::images::is_name_exposed(state, reference)
        || meaning::is_plain_name_used_outside(state, project, reference)
}

impl ImageStore {
    fn committed(&self, project: &str, pushed: Pushed) -> Response<pb::CommitImageResponse> {
        let Pushed { reference, warning } = pushed;
        let state = self.store.state();
        let is_name_exposed =
            blocking_if_large(state.tasks().len(), || is_name_exposed(&state, project, &reference));
        let warning = warning.unwrap_or_default();
        Response::new(pb::CommitImageResponse { reference, is_name_exposed, warning })
    }
}

impl rpc::v1::image_store_server::ImageStore for ImageStore {
    type ReadStream = BoxStream<pb::BlobChunk>;

    async fn prepare(&self, request: Request<pb::ImageManifest>) -> Reply<pb::BlobList> {
        let manifest = parse_push_manifest(&self.store.state(), request.into_inner())?;
        let missing = self.begin_push(&manifest)?;
        Ok(Response::new(missing.into_iter().collect()))
    }

    async fn upload(
        &self,
        request: Request<Streaming<pb::BlobChunk>>,
    ) -> Reply<pb::UploadBlobResponse> {
        let mut chunks = request.into_inner();
        let mut next = next_chunk(&mut chunks).await?;
        let announced = next.as_mut().and_then(|first| first.blob.take());
        let blob = Blob::try_from(announced.unwrap_or_default()).map_err(malformed)?;

        let mut writer = blocking(|| self.peers.files.writer(blob))?;
        while let Some(chunk) = next {
            self.renew_lease(blob)?;
            blocking(|| writer.write(&chunk.data))?;
            next = next_chunk(&mut chunks).await?;
        }
        blocking(|| writer.finish())?;
        Ok(Response::new(pb::UploadBlobResponse {}))
    }

    async fn commit(&self, request: Request<pb::ImageManifest>) -> Reply<pb::CommitImageResponse> {
        let manifest = parse_push_manifest(&self.store.state(), request.into_inner())?;
        let pushed = self.finish_push(manifest, Push::Plain(ImageKind::Tagged)).await?;
        Ok(self.committed("", pushed))
    }

    async fn commit_as(
        &self,
        request: Request<pb::CommitImageAsRequest>,
    ) -> Reply<pb::CommitImageResponse> {
        let pb::CommitImageAsRequest { manifest, project, revision, checkout, inputs, builder } =
            request.into_inner();
        let manifest = parse_push_manifest(&self.store.state(), manifest.unwrap_or_default())?;
        let push = if project.is_empty() {
            Push::Explicit
        } else {
            Push::Build(builds::Source {
                project: &project,
                revision: &revision,
                checkout: &checkout,
                inputs: &inputs,
                builder: types::image::Builder::from_name(&builder).unwrap_or_default(),
            })
        };

        let pushed = self.finish_push(manifest, push).await?;
        Ok(self.committed(&project, pushed))
    }

    async fn copy_build(
        &self,
        request: Request<pb::CopyBuildRequest>,
    ) -> Reply<pb::CommitImageResponse> {
        let request = request.get_ref();
        let copy = |draft: &mut _| builds::copy(draft, request, &mut SystemEntropy);
        let reference = self.control.edit(copy).await?.into_inner();
        Ok(self.committed(&request.project, Pushed { reference, warning: None }))
    }

    async fn settle_builds(
        &self,
        request: Request<pb::SettleBuildsRequest>,
    ) -> Reply<pb::SettleBuildsResponse> {
        self.control.edit(|draft: &mut _| builds::settle(draft, request.get_ref())).await?;
        Ok(Response::new(pb::SettleBuildsResponse {}))
    }

    async fn prepare_content(&self, request: Request<pb::ImageBlob>) -> Reply<pb::BlobList> {
        let blob = Blob::try_from(request.into_inner()).map_err(malformed)?;
        image::content::check(blob).map_err(super::error_status)?;
        let missing = self.lease([blob].into())?;
        Ok(Response::new(missing.into_iter().collect()))
    }

    async fn commit_content(
        &self,
        request: Request<pb::ImageBlob>,
    ) -> Reply<pb::ReplicateBlobsResponse> {
        let blob = Blob::try_from(request.into_inner()).map_err(malformed)?;
        let warning = self.finish_content(blob).await?.unwrap_or_default();
        Ok(Response::new(pb::ReplicateBlobsResponse { warning }))
    }

    async fn list(&self, _: Request<pb::ListImagesRequest>) -> Reply<pb::ListImagesResponse> {
        let state = self.control.read().await?;
        let holdings = if state.stored_images().is_empty() {
            Vec::new()
        } else {
            self.peers.holdings().await.into_values().collect()
        };

        let errors = locked(&self.copy_errors).clone();
        let warning = |copy: RegistryCopy| {
            let why = errors.get(&copy).map_or("it is being fetched", String::as_str);
            format!("the managers have no copy of {copy}: {why}")
        };

        let holders = leadership::witness::full_managers(&state, self.peers.quorum.members());
        Ok(Response::new(pb::ListImagesResponse {
            images: blocking_if_large(state.tasks().len(), || image::list(&state, &holdings)),
            managers: u32::try_from(holders.len()).unwrap_or(u32::MAX),
            warnings: image::copies::due(&state).into_keys().map(warning).collect(),
        }))
    }

    async fn find(&self, request: Request<pb::FindImageRequest>) -> Reply<pb::FindImageResponse> {
        let state = self.control.read().await?;
        let request = request.get_ref();
        let mut found = meaning::find(&state, request).map_err(super::error_status)?;
        if !found.reference.is_empty() {
            let is_exposed = || is_name_exposed(&state, &request.project, &found.reference);
            found.is_name_exposed = blocking_if_large(state.tasks().len(), is_exposed);
        }
        Ok(Response::new(found))
    }

    async fn remove(
        &self,
        request: Request<pb::RemoveImageRequest>,
    ) -> Reply<pb::RemoveImagesResponse> {
        let remove = |draft: &mut _| image::remove(draft, request.get_ref());
        self.control.edit(remove).await
    }

    async fn prune(
        &self,
        request: Request<pb::PruneImagesRequest>,
    ) -> Reply<pb::RemoveImagesResponse> {
        let all = request.get_ref().all;
        self.control.edit(|draft| image::prune(draft, all)).await
    }

    async fn set_policy(
        &self,
        request: Request<pb::SetImagePolicyRequest>,
    ) -> Reply<pb::SetImagePolicyResponse> {
        let set = |draft: &mut _| image::set_policy(draft, request.get_ref().keep_images);
        let changed = self.control.edit(set).await?.into_inner();
        Ok(Response::new(pb::SetImagePolicyResponse { changed }))
    }

    async fn describe(&self, request: Request<pb::FindImageRequest>) -> Reply<pb::ImageManifest> {
        let node = Caller::of(&request)?.node_id()?;
        let manifest = image::manifest_for(&self.store.state(), node, &request.get_ref().name);
        Ok(Response::new((&manifest.map_err(super::error_status)?).into()))
    }

    async fn read(&self, request: Request<pb::ImageBlob>) -> Reply<Self::ReadStream> {
        let state = self.store.state();
        let caller = Caller::of(&request)?;
        let blob = Blob::try_from(request.get_ref().clone()).map_err(malformed)?;
        let node = caller.node_id()?;

        // Check the cluster state too, because a manager's certificate outlives its demotion.
        let is_manager = caller.subject.is_some_and(|subject| subject.role == NodeRole::Manager)
            && state.nodes().get(node).is_some_and(|node| node.role == NodeRole::Manager);
        let mut allowed = image::of_node(&state, node);
        if !is_manager
            && !allowed.any(|image| image.manifest.blobs().contains(&blob))
            && !image::content::may_fetch(&state, node, blob)
        {
            return Err(Status::permission_denied("no task of this node uses that blob"));
        }

        let mut reader = self.peers.files.reader(blob)?;
        let chunk = |data| pb::BlobChunk { blob: None, data };
        let chunks = std::iter::from_fn(move || Some(blocking(|| reader.next())?.map(chunk)));
        Ok(Response::new(Box::pin(tokio_stream::iter(chunks))))
    }

    async fn replicate(&self, request: Request<pb::BlobList>) -> Reply<pb::ReplicateBlobsResponse> {
        let blobs = request.into_inner().read().map_err(malformed)?;
        self.peers.fetch_missing(&blobs).await?;
        Ok(Response::new(pb::ReplicateBlobsResponse::default()))
    }

    async fn holdings(&self, _: Request<pb::HoldingsRequest>) -> Reply<pb::BlobList> {
        let held = blocking(|| self.peers.files.list());
        Ok(Response::new(held.into_iter().collect()))
    }

    async fn unused(&self, request: Request<pb::BlobList>) -> Reply<pb::BlobList> {
        let blobs = request.into_inner().read().map_err(malformed)?;
        let unused = self.select_unused(blobs).await?;
        Ok(Response::new(unused.into_iter().collect()))
    }
}
