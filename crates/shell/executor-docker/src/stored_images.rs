//! Moves images between the engine and the managers' store.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use bollard::query_parameters::{ExportImageOptions, ListImagesOptions, RemoveImageOptions};
use bytes::Bytes;
use executor::{ByteSink, ExecError, ImageSource};
use futures_util::future::try_join;
use futures_util::{StreamExt, stream};
use http::Request;
use http::header::CONTENT_TYPE;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use image_archive::load::{self, Part};
use image_archive::{Config, Salvage};
use serde_json::Value;
use tokio::sync::mpsc;
use types::image::{self, Blob, Sha256};
use types::message::LOAD_FAILED;

use crate::engine::Engine;

/// The number of chunks that are queued for the engine.
const CHUNKS_MAX: usize = 4;

/// How many of the engine's newest stored images are compared for common layers.
const COMPARED_MAX: usize = 32;

/// How an engine with the containerd image store reports, as plain output, that a load failed.
const NOT_UNPACKED: &str = "Error unpacking image";

/// An export that is larger than this has more than the manifests of its image.
const OMITTING_EXPORT_BYTES_MAX: usize = 1 << 20;

/// Loads stored images into the engine.
#[derive(Debug, Default)]
pub(crate) struct Loader(Mutex<Option<Arc<dyn ImageSource>>>);

impl Loader {
    pub(crate) fn set_source(&self, source: Arc<dyn ImageSource>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(source);
    }

    pub(crate) fn source(&self) -> Result<Arc<dyn ImageSource>, ExecError> {
        let source = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        source.ok_or_else(|| ExecError::retry("waiting for a connection to the managers"))
    }

    /// Loads the image with this [tag](image::engine_name), unless the engine has it.
    pub(crate) async fn load(&self, engine: &Engine, name: &str) -> Result<(), ExecError> {
        if engine.inspect_image(name).await.is_ok() {
            return Ok(());
        }

        let source = self.source()?;
        let manifest = source.describe(name).await?;
        let config = config(&*source, manifest.config).await?;
        let parts = |present| load::parts(name, &manifest, &config, present);

        // Leave out the layers that the engine has, and send everything if that does not work.
        let present = present_layers(engine, &config.diff_ids).await;
        let loaded = match send(engine, &*source, parts(present)).await {
            // The image that had those layers may have been removed since.
            Err(ExecError::Rejected(why)) if present > 0 => {
                tracing::debug!(why, "cannot load only the new layers; loading all");
                send(engine, &*source, parts(0)).await
            }
            Ok(()) if present > 0 && lacks_content(engine, name).await => {
                send(engine, &*source, parts(0)).await
            }
            loaded => loaded,
        };

        if loaded.is_ok() {
            let layers = manifest.layers.len();
            tracing::info!(image = name, layers, present, "loaded a stored image");
        }
        loaded
    }
}

async fn config(source: &dyn ImageSource, blob: Blob) -> Result<Config, ExecError> {
    let (sink, mut chunks) = mpsc::channel::<Bytes>(CHUNKS_MAX);
    let collect = async {
        let mut json = Vec::new();
        while let Some(chunk) = chunks.recv().await {
            json.extend_from_slice(&chunk);
        }
        Ok(json)
    };
    let read = async move { source.read(blob, &sink).await };
    let ((), json) = try_join(read, collect).await?;
    Config::parse(&json).map_err(|why| ExecError::rejected(why.to_string()))
}

/// Returns whether a loaded image is incomplete in the containerd image store. This happens if a
/// skipped layer exists there only with a different compression. Such an image runs only until the
/// other image that provides the layer is removed.
async fn lacks_content(engine: &Engine, name: &str) -> bool {
    let options = ListImagesOptions { manifests: true, ..ListImagesOptions::default() };
    let listed = engine.docker().list_images(Some(options)).await;
    let mut images = listed.unwrap_or_default().into_iter();
    let found = images.find(|found| found.repo_tags.iter().any(|tag| tag == name));
    let manifests = found.and_then(|found| found.manifests).unwrap_or_default();
    manifests.iter().any(|manifest| !manifest.available)
}

/// Returns how many of the lowest layers in `wanted` the engine already has from other stored
/// images. Images from other sources are ignored, because their layers are probably compressed
/// differently.
async fn present_layers(engine: &Engine, wanted: &[Sha256]) -> usize {
    let docker = engine.docker();
    let listed = docker.list_images(None::<ListImagesOptions>).await;
    let mut images = listed.unwrap_or_default();
    images.retain(|found| found.repo_tags.iter().any(|tag| image::is_stored(tag)));
    images.sort_by_key(|found| -found.created);
    let mut most = 0;
    for found in images.iter().take(COMPARED_MAX) {
        let inspected = engine.inspect_image(&found.id).await.ok();
        let layers = inspected.and_then(|inspected| inspected.root_fs?.layers);
        let pairs = layers.iter().flatten().zip(wanted);
        most = most.max(pairs.take_while(|(a, b)| **a == b.to_string()).count());
    }
    most
}

async fn send(
    engine: &Engine,
    source: &dyn ImageSource,
    parts: Vec<Part>,
) -> Result<(), ExecError> {
    let (sink, chunks) = mpsc::channel(CHUNKS_MAX);
    let produce = async move {
        for part in parts {
            if sink.is_closed() {
                // The engine has stopped reading, and its response has the reason.
                break;
            }
            match part {
                Part::Bytes(bytes) => drop(sink.send(bytes.into()).await),
                Part::Blob(blob) => source.read(blob, &sink).await?,
            }
        }
        Ok(())
    };

    let post = async {
        let response = post(engine, chunks)
            .await
            .map_err(|error| ExecError::retry(format!("{LOAD_FAILED} into the engine: {error}")))?;
        match refusal(&response) {
            Some(why) => Err(ExecError::rejected(format!("{LOAD_FAILED}: {why}"))),
            None => Ok(()),
        }
    };

    try_join(produce, post).await.map(drop)
}

/// Uploads the archive. There is no timeout, because the engine responds only after it has unpacked
/// all layers.
async fn post(engine: &Engine, mut chunks: mpsc::Receiver<Bytes>) -> io::Result<Bytes> {
    let chunks = stream::poll_fn(move |context| chunks.poll_recv(context));
    let body = StreamBody::new(chunks.map(|chunk| Ok::<_, io::Error>(Frame::data(chunk))));
    let request = Request::post("/images/load?quiet=1")
        .header(CONTENT_TYPE, "application/x-tar")
        .body(body)
        .map_err(io::Error::other)?;

    let response = engine.address.send(request).await?.into_body().collect();
    Ok(response.await.map_err(io::Error::other)?.to_bytes())
}

/// Extracts the error of a failed load from the engine's JSON messages.
fn refusal(response: &[u8]) -> Option<String> {
    let mut is_loaded = false;
    let messages = serde_json::Deserializer::from_slice(response).into_iter::<Value>();
    for message in messages.map_while(Result::ok) {
        let output = message["stream"].as_str().unwrap_or_default();
        let error = message["errorDetail"]["message"].as_str().or(message["message"].as_str());
        if let Some(error) = error.or(output.starts_with(NOT_UNPACKED).then_some(output)) {
            return Some(error.trim().to_owned());
        }
        is_loaded |= output.starts_with("Loaded image");
    }

    (!is_loaded).then(|| "the engine did not confirm it".to_owned())
}

/// Sends an image of the engine as `docker save` writes it.
pub(crate) async fn export(engine: &Engine, image: &str, sink: ByteSink) -> Result<(), ExecError> {
    let name = match image.split_once('@') {
        Some((name, digest)) => format!("{}@{digest}", image::repository(name)),
        None => image.to_owned(),
    };
    let Some(small) = export_if_large(engine, &name, &sink).await? else {
        return Ok(());
    };

    // The reader of the archive reports what is wrong with an invalid one.
    let Ok(Some(salvage)) = Salvage::of(io::Cursor::new(&small)) else {
        let _unread = sink.send(small).await;
        return Ok(());
    };
    export_salvage(engine, salvage, &sink).await
}

async fn export_salvage(
    engine: &Engine,
    salvage: Salvage,
    sink: &ByteSink,
) -> Result<(), ExecError> {
    let (input, chunks) = mpsc::channel(1);
    let _is_received = input.send(salvage.archive.into()).await;
    drop(input);

    let failed = |why| ExecError::retry(format!("cannot export the image: {why}"));
    let response = post(engine, chunks).await.map_err(|error| failed(error.to_string()))?;
    if let Some(why) = refusal(&response) {
        return Err(failed(why));
    }

    let exported = export_if_large(engine, &salvage.name, sink).await;
    let options = None::<RemoveImageOptions>;
    let _gone = engine.docker().remove_image(&salvage.name, options, None).await;
    if let Some(small) = exported? {
        let _unread = sink.send(small).await;
    }
    Ok(())
}

/// Sends an image of the engine, or returns its archive if that may lack the image's blobs.
async fn export_if_large(
    engine: &Engine,
    name: &str,
    sink: &ByteSink,
) -> Result<Option<Bytes>, ExecError> {
    // Use the client with the long timeout, because the classic image store responds only after it
    // has written all layers to a temporary file.
    let docker = engine.docker_for_stop();
    let mut chunks = Box::pin(docker.export_image(name, None::<ExportImageOptions>));
    let mut start = Some(Vec::new());

    while let Some(chunk) = chunks.next().await {
        let mut chunk =
            chunk.map_err(|error| engine.operation_error("cannot export the image", &error))?;
        if let Some(mut bytes) = start.take() {
            bytes.extend_from_slice(&chunk);
            if bytes.len() <= OMITTING_EXPORT_BYTES_MAX {
                start = Some(bytes);
                continue;
            }
            chunk = bytes.into();
        }

        if sink.send(chunk).await.is_err() {
            break;
        }
    }
    Ok(start.map(Bytes::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_counts_only_if_the_engine_confirms_it_and_reports_no_failure() {
        let loaded = r#"{"stream":"Loaded image: a:1\n"}"#;
        assert_eq!(refusal(loaded.as_bytes()), None);
        let not_unpacked = format!(r#"{loaded}{{"stream":"{NOT_UNPACKED} a:1: no space\n"}}"#);
        for (response, why) in [
            (r#"{"errorDetail":{"message":"no space"}}"#, "no space"),
            (r#"{"message":"no space"}"#, "no space"),
            (&not_unpacked, "no space"),
            ("", "did not confirm it"),
        ] {
            assert!(refusal(response.as_bytes()).unwrap().ends_with(why));
        }
    }
}
