//! A registry with one image. It listens on loopback, where engines do not require TLS.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::task::Context;

use sha2::{Digest, Sha256};
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::support::{head, serve_each};

const MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
const CONFIG: &str = "application/vnd.docker.container.image.v1+json";
const LAYER: &str = "application/vnd.docker.image.rootfs.diff.tar.gzip";
const TAG: &str = "/v2/app/manifests/1";

/// The content type and body of each response, by request path.
type Content = BTreeMap<String, (&'static str, Vec<u8>)>;

/// What is wrong with a registry.
#[derive(Clone, Copy, PartialEq)]
enum Fault {
    None,
    /// It answers requests for manifests with this status.
    Status(u16),
    /// It never sends a layer. The flag is set once one has been requested.
    Stalls(bool),
}

/// Serves until it is dropped.
pub(crate) struct Registry {
    /// The image by its tag.
    pub image: String,
    content: Arc<Mutex<Content>>,
    fault: watch::Sender<Fault>,
    // Dropped with the registry, and with it every connection.
    _server: JoinSet<()>,
}

impl Registry {
    /// Starts a registry whose image has the tar archive `layer` as its only layer.
    pub(crate) async fn open(layer: Vec<u8>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let image = format!("{}/app:1", listener.local_addr().unwrap());
        let content = Arc::new(Mutex::new(content(layer)));
        let accept =
            move |cx: &mut Context<'_>| listener.poll_accept(cx).map_ok(|(stream, _)| stream);
        let fault = watch::Sender::new(Fault::None);
        let shared = (Arc::clone(&content), fault.clone());
        let server =
            serve_each(accept, move |stream| serve(stream, shared.0.clone(), shared.1.clone()));
        Self { image, content, fault, _server: server }
    }

    /// Makes all further manifest requests fail with this status.
    pub(crate) fn answer_with(&self, status: u16) {
        self.fault.send_replace(Fault::Status(status));
    }

    /// Makes all further layer requests hang, and waits for the first one.
    pub(crate) async fn stall_layers(&self) {
        self.fault.send_replace(Fault::Stalls(false));
        let mut fault = self.fault.subscribe();
        fault.wait_for(|f| *f == Fault::Stalls(true)).await.unwrap();
    }

    /// Removes the tag, so that the image can be pulled only by its digest.
    pub(crate) fn forget_tag(&self) {
        self.content.lock().unwrap().remove(TAG);
    }
}

fn digest(bytes: &[u8]) -> String {
    let digits: String = Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect();
    format!("sha256:{digits}")
}

fn content(layer: Vec<u8>) -> Content {
    let diff = digest(&layer);
    let config = format!(
        r#"{{"architecture": "amd64", "os": "linux", "config": {{}},
            "rootfs": {{"type": "layers", "diff_ids": ["{diff}"]}}}}"#
    );
    let mut content = Content::new();
    let mut blob = |kind, bytes: Vec<u8>| {
        let (size, digest) = (bytes.len(), digest(&bytes));
        content.insert(format!("/v2/app/blobs/{digest}"), (kind, bytes));
        format!(r#"{{"mediaType": "{kind}", "size": {size}, "digest": "{digest}"}}"#)
    };
    let (config, layer) = (blob(CONFIG, config.into_bytes()), blob(LAYER, layer));
    let manifest = format!(
        r#"{{"schemaVersion": 2, "mediaType": "{MANIFEST}", "config": {config},
            "layers": [{layer}]}}"#
    );
    let manifest = manifest.into_bytes();
    let by_digest = format!("/v2/app/manifests/{}", digest(&manifest));
    content.insert(by_digest, (MANIFEST, manifest.clone()));
    content.insert(TAG.to_owned(), (MANIFEST, manifest));
    content.insert("/v2/".to_owned(), ("application/json", b"{}".to_vec()));
    content
}

/// Serves one request on a connection.
async fn serve(stream: TcpStream, content: Arc<Mutex<Content>>, fault: watch::Sender<Fault>) {
    let mut stream = BufReader::new(stream);
    let Some(head) = head(&mut stream).await else {
        return;
    };
    // `GET /v2/app/manifests/1 HTTP/1.1`
    let mut words = head.split(' ');
    let (method, path) = (words.next().unwrap(), words.next().unwrap());
    let found = content.lock().unwrap().get(path).cloned();
    let now = *fault.borrow();
    let (status, found) = match (now, found) {
        (Fault::Status(status), Some((MANIFEST, _))) => (status, None),
        (Fault::Stalls(_), Some((LAYER, _))) => {
            fault.send_replace(Fault::Stalls(true));
            return std::future::pending().await;
        }
        (_, None) => (404, None),
        (_, found) => (200, found),
    };
    let status = http::StatusCode::from_u16(status).unwrap();
    let (kind, bytes) = found.unwrap_or(("application/json", b"{}".to_vec()));
    let (length, digest) = (bytes.len(), digest(&bytes));
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nContent-Length: {length}\r\n\
         Docker-Content-Digest: {digest}\r\nConnection: close\r\n\r\n"
    );
    // The client may have disconnected.
    let _ = stream.write_all(head.as_bytes()).await;
    if method == "GET" {
        let _ = stream.write_all(&bytes).await;
    }
}
