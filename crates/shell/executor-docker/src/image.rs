//! Pulls images, and resolves tags to digests.

mod export;
pub(crate) mod local_copy;
mod origin;
pub(crate) mod unsynced;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use bollard::auth::DockerCredentials;
use bollard::models::{CreateImageInfo, OciPlatform};
use bollard::query_parameters::{CreateImageOptionsBuilder, RemoveImageOptions};
use executor::{ExecError, ResolvedImage};
use futures_util::StreamExt;
use registry_auth::{is_same_registry, registry_of, server_address};
use run_options::{Pull, RunOptions};
use tokio::time::timeout_at;
use types::ContainerSpec;
use types::container::PullOptions;
use types::message::{PULL_FAILED, PULL_STALLED};
use types::node::{Platform, UNKNOWN_TAG};

use self::unsynced::UnsyncedImages;
use crate::engine::{Engine, is_not_found, root_cause};
use crate::image_gc::PulledImages;

/// Timeout for resolving a tag. A user is waiting, and can create the service without a digest.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(8);

/// How long a pull may make no progress before it is canceled.
const STALL_TIME_MAX: Duration = Duration::from_secs(120);

/// How engines quote a registry that answered with 429 or a status from 500 on.
const REGISTRY_BUSY: [&str; 9] = [
    "toomanyrequests",
    "HTTP 429",
    "Too Many Requests",
    "HTTP status: 5",
    "HTTP 5",
    "Internal Server Error",
    "Bad Gateway",
    "Service Unavailable",
    "Gateway Time",
];

/// How the classic image store says that another image has the digest of the one that it pulled.
const DIGEST_TAKEN: &str = "cannot overwrite digest";

/// When images are pulled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PullPolicy {
    /// Pulls only images that the node lacks. A tag that moves in the registry is not noticed, so
    /// services that need that must name a digest.
    #[default]
    Missing,
    /// Always asks the registry first, except for digests that are on the node. When the registry
    /// does not answer, what is on the node is used.
    Always,
}

/// Pulls images, each at most once at a time.
#[derive(Debug)]
pub(crate) struct Images {
    /// One lock per image that is being pulled: ten tasks of one service make one pull.
    pulls: Mutex<HashMap<String, Arc<PullLock>>>,
    /// The engine's architecture, as images name it.
    architecture: OnceLock<String>,
    pub(crate) loader: crate::stored_images::Loader,
    /// The file with the node's own registry credentials.
    pub(crate) registry_config: OnceLock<std::path::PathBuf>,
    pub(crate) pulled: Arc<PulledImages>,
    pub(crate) unsynced: UnsyncedImages,
}

/// A lock that is held during a pull. It keeps the last result for the tasks that waited.
type PullLock = tokio::sync::Mutex<Option<LastPull>>;

/// A pull that has ended.
#[derive(Debug)]
struct LastPull {
    at: Instant,
    /// The result applies only to pulls with the same login.
    login: Option<PullOptions>,
    result: Result<(), ExecError>,
}

impl Images {
    pub(crate) fn new(pulled: Arc<PulledImages>, unsynced: UnsyncedImages) -> Self {
        Self {
            pulls: Mutex::default(),
            architecture: OnceLock::new(),
            loader: crate::stored_images::Loader::default(),
            registry_config: OnceLock::new(),
            pulled,
            unsynced,
        }
    }

    /// Notes the architecture of the engine's machine, as its kernel names it.
    pub(crate) fn runs_on(&self, machine: &str) {
        // For other architectures, the kernel's name does not determine the name in images.
        let name = types::node::normalize_arch(machine);
        if ["amd64", "arm64", "ppc64le", "riscv64", "s390x"].contains(&name.as_str()) {
            self.architecture.get_or_init(|| name);
        }
    }

    /// Whether the image on the node is for another architecture.
    async fn is_foreign(&self, engine: &Engine, image: &str) -> bool {
        let Some(native) = self.architecture.get() else {
            return false;
        };
        let found = engine.inspect_image(image).await.ok().and_then(|image| image.architecture);

        let is_native = |architecture: &str| {
            architecture == native
                || matches!((native.as_str(), architecture), ("amd64", "386") | ("arm64", "arm"))
        };
        found.is_some_and(|architecture| !architecture.is_empty() && !is_native(&architecture))
    }

    /// Pulls before the container is created, if the policy requires it or the local image is for a
    /// different architecture. A failure is not fatal, since the node may emulate that
    /// architecture. The returned message is reported if the image turns out to be missing.
    pub(crate) async fn refresh(
        &self,
        engine: &Engine,
        spec: &ContainerSpec,
        policy: PullPolicy,
    ) -> Option<String> {
        let is_pinned = spec.image.contains('@');
        let policy = match options(spec).pull {
            Some(Pull::Never) => return None,
            Some(Pull::Missing) => PullPolicy::Missing,
            Some(Pull::Always) => PullPolicy::Always,
            None => policy,
        };

        let is_due = match policy {
            PullPolicy::Missing => self.is_foreign(engine, &spec.image).await,
            // A pinned digest is that of the index, which all architectures share.
            PullPolicy::Always => {
                !is_pinned
                    || !is_present(engine, &spec.image).await
                    || self.is_foreign(engine, &spec.image).await
            }
        };
        if !is_due {
            return None;
        }

        let pull = || Box::pin(self.pull_once(engine, spec, PullPolicy::Always));
        let mut error = pull().await.err()?;
        let is_taken = error.to_string().to_lowercase().contains(DIGEST_TAKEN);
        if is_taken && self.release_digest(engine, spec).await {
            error = pull().await.err()?;
        }

        tracing::warn!(
            image = spec.image,
            %error,
            "using what is on the node, pull failed"
        );
        // After a temporary failure, the pull is retried if the image is missing.
        (!error.is_temporary()).then(|| error.to_string())
    }

    /// Replaces the digest that the Engine API has added with the tag, on a node that pulls before
    /// every task. Returns whether it has pulled the tag. Otherwise the task keeps its digest.
    pub(crate) async fn follow_tag(
        &self,
        engine: &Engine,
        task: &types::Task,
        spec: &mut ContainerSpec,
        policy: PullPolicy,
    ) -> bool {
        let Some(tag) = types::pinned_tag::of(&task.service_spec) else {
            return false;
        };
        if policy != PullPolicy::Always || options(spec).pull.is_some() {
            return false;
        }

        let by_tag = ContainerSpec { image: tag.to_owned(), ..spec.clone() };
        let is_pulled = Box::pin(self.pull_once(engine, &by_tag, policy)).await.is_ok();
        if is_pulled {
            *spec = by_tag;
        }
        is_pulled
    }

    /// Takes a pinned digest from the image of another architecture that has it, and returns
    /// whether it is free. That image keeps its tags. The engine refuses if a container uses it.
    async fn release_digest(&self, engine: &Engine, spec: &ContainerSpec) -> bool {
        // Another task may have released it since.
        if !self.is_foreign(engine, &spec.image).await {
            return true;
        }

        let (name, digest) = split_reference(&spec.image);
        let reference = format!("{name}@{digest}");
        let removed =
            engine.docker().remove_image(&reference, None::<RemoveImageOptions>, None).await;
        if let Err(error) = removed
            && !is_not_found(&error)
        {
            tracing::warn!(reference, error = root_cause(&error), "cannot untag image");
            return false;
        }
        true
    }

    /// Pulls an image that is not on the node.
    pub(crate) async fn fetch(
        &self,
        engine: &Engine,
        spec: &ContainerSpec,
    ) -> Result<(), ExecError> {
        let pulled = self.pull_once(engine, spec, PullPolicy::Missing).await;
        pulled.map_err(|error| {
            if error.is_temporary() { error } else { not_here(&spec.image, &error.to_string()) }
        })
    }

    /// Pulls an image, or reuses the result of a pull that ended while this one waited for the
    /// lock. Otherwise an unresponsive registry would delay each task in turn. The reused pull may
    /// have started slightly earlier, and missed a tag that has moved since.
    async fn pull_once(
        &self,
        engine: &Engine,
        spec: &ContainerSpec,
        policy: PullPolicy,
    ) -> Result<(), ExecError> {
        let asked_at = Instant::now();
        let pull_lock = self.pull_lock(&format!("{} {:?}", spec.image, pull_key(spec)));
        let mut last = pull_lock.lock().await;
        if let Some(pulled) = &*last
            && pulled.at >= asked_at
            && pulled.login == spec.pull_options
        {
            return pulled.result.clone();
        }

        // The image on the node may be for a different platform from the requested one.
        let takes_any_platform = asked_platform(spec).is_empty();
        if policy == PullPolicy::Missing
            && takes_any_platform
            && is_present(engine, &spec.image).await
        {
            return Ok(());
        }

        let obtain = Box::pin(self.obtain(engine, spec));
        let pull = Box::pin(self.unsynced.sync_after(engine, &spec.image, obtain));
        let result = self.pulled.track(engine, &spec.image, pull).await;
        *last = Some(LastPull {
            at: Instant::now(),
            login: spec.pull_options.clone(),
            result: result.clone(),
        });
        result
    }

    fn pull_lock(&self, image: &str) -> Arc<PullLock> {
        let mut pulls = self.pulls.lock().unwrap_or_else(PoisonError::into_inner);
        pulls.retain(|_, pull_lock| Arc::strong_count(pull_lock) > 1);
        Arc::clone(pulls.entry(image.to_owned()).or_default())
    }
}

/// The run options of a container. One whose options cannot be read was rejected before.
fn options(spec: &ContainerSpec) -> RunOptions {
    RunOptions::read(&spec.labels).ok().flatten().unwrap_or_default()
}

/// The platform that a container asks for; empty is that of the node.
pub(crate) fn asked_platform(spec: &ContainerSpec) -> String {
    options(spec).platform.map(|it| it.to_string()).unwrap_or_default()
}

/// Returns the options that must be equal for two pulls of an image to share a result.
fn pull_key(spec: &ContainerSpec) -> (String, bool) {
    (asked_platform(spec), options(spec).pull == Some(Pull::Never))
}

/// Returns the error for an image that is missing and cannot be pulled.
pub(crate) fn not_here(image: &str, error: &str) -> ExecError {
    ExecError::rejected(format!(
        "image {image:?} is not on this node and could not be pulled: {error}"
    ))
}

async fn is_present(engine: &Engine, image: &str) -> bool {
    match engine.inspect_image(image).await {
        Ok(_) => true,
        Err(error) => {
            if !is_not_found(&error) {
                tracing::debug!(image, error = root_cause(&error), "cannot inspect the image");
            }
            false
        }
    }
}

async fn pull(engine: &Engine, spec: &ContainerSpec) -> Result<(), ExecError> {
    if options(spec).pull == Some(Pull::Never) {
        return Err(ExecError::rejected("the pull policy of the service is never"));
    }

    let (name, tag) = split_reference(&spec.image);
    let options = CreateImageOptionsBuilder::default()
        .platform(&asked_platform(spec))
        .from_image(name)
        .tag(tag)
        .build();
    let credentials = match &spec.pull_options {
        Some(login) => credentials(login, &spec.image).map_err(ExecError::rejected)?,
        None => None,
    };

    let mut progress = Box::pin(engine.docker().create_image(Some(options), None, credentials));
    let mut layers = Layers::default();
    let mut deadline = tokio::time::Instant::now() + STALL_TIME_MAX;
    loop {
        let message = match timeout_at(deadline, progress.next()).await {
            Ok(Some(message)) => message,
            Ok(None) => return Ok(()),
            // A slow disk is silent for long, and a new pull would not be faster.
            Err(_) if layers.is_extracting() => {
                deadline += STALL_TIME_MAX;
                continue;
            }
            Err(_) => return Err(stalled(&spec.image)),
        };
        let step =
            message.map_err(|error| match engine.operation_error("pulling the image", &error) {
                ExecError::Rejected(_) => refused(&spec.image, root_cause(&error)),
                interrupted => interrupted,
            })?;

        if let Some(detail) = step.error_detail {
            let why = detail.message.unwrap_or_else(|| "the registry gave no reason".to_owned());
            return Err(refused(&spec.image, why));
        }

        if layers.advance(step) {
            deadline = tokio::time::Instant::now() + STALL_TIME_MAX;
        }
    }
}

/// The last status and byte count of each layer of a pull.
#[derive(Debug, Default)]
struct Layers(HashMap<Option<String>, (Option<String>, Option<i64>)>);

impl Layers {
    /// Returns whether the step is progress: newer engines repeat their last report.
    fn advance(&mut self, step: CreateImageInfo) -> bool {
        let bytes = step.progress_detail.and_then(|detail| detail.current);
        let now = (step.status, bytes);
        self.0.insert(step.id, now.clone()) != Some(now)
    }

    fn is_extracting(&self) -> bool {
        let mut statuses = self.0.values().map(|(status, _)| status.as_deref());
        statuses.any(|status| status == Some("Extracting"))
    }
}

fn stalled(image: &str) -> ExecError {
    let secs = STALL_TIME_MAX.as_secs();
    ExecError::retry(format!("{PULL_STALLED} {image:?} made no progress for {secs} s; retrying"))
}

/// Converts a registry's error, which is temporary if the registry is overloaded or failing. The
/// engine reports the registry's status only as text.
fn refused(image: &str, why: String) -> ExecError {
    if REGISTRY_BUSY.iter().any(|words| why.contains(words)) {
        ExecError::retry(format!("{PULL_FAILED} {image:?}; retrying: {why}"))
    } else {
        ExecError::rejected(why)
    }
}

/// Name and tag or digest of a reference; without either the tag is `latest`, as an empty one
/// would pull every tag there is.
fn split_reference(image: &str) -> (&str, &str) {
    if let Some((name, digest)) = image.split_once('@') {
        return (without_tag(name), digest);
    }
    let name = without_tag(image);
    match image.get(name.len() + 1..) {
        Some(tag) if !tag.is_empty() => (name, tag),
        _ => (name, "latest"),
    }
}

/// The reference up to its tag. A colon before the last slash belongs to a registry's port.
fn without_tag(image: &str) -> &str {
    let last_part = image.rfind('/').map_or(0, |slash| slash + 1);
    match image[last_part..].find(':') {
        Some(colon) => &image[..last_part + colon],
        None => image,
    }
}

/// Asks the registry of an image for the digest behind its tag, and what it was built for.
async fn resolve(
    engine: &Engine,
    image: &str,
    login: &PullOptions,
) -> Result<Option<ResolvedImage>, ExecError> {
    let credentials = credentials(login, image).map_err(ExecError::rejected)?;
    let docker = engine.docker();
    let request = docker.inspect_registry_image(image, credentials);
    let found = match tokio::time::timeout(RESOLVE_TIMEOUT, request).await {
        Ok(answer) => answer.map_err(|error| root_cause(&error)),
        Err(_) => Err(format!("no answer within {} seconds", RESOLVE_TIMEOUT.as_secs())),
    };

    // Clients refuse an unknown tag unless a node has it, and this node's report may be stale.
    if matches!(&found, Err(why) if why.contains(UNKNOWN_TAG)) && is_present(engine, image).await {
        return Err(ExecError::retry("this node has it, but its registry does not"));
    }

    let found = found.map_err(ExecError::retry)?;
    let digest = found
        .descriptor
        .digest
        .ok_or_else(|| ExecError::rejected("the registry names no digest"))?;
    let (name, tag) = split_reference(image);
    let image =
        if image.contains('@') { image.to_owned() } else { format!("{name}:{tag}@{digest}") };
    Ok(Some(ResolvedImage {
        image,
        platforms: found.platforms.into_iter().filter_map(platform).collect(),
    }))
}

/// Converts a platform of an image index. Entries for the platform `unknown`, such as attestations,
/// are skipped.
fn platform(found: OciPlatform) -> Option<Platform> {
    let os = found.os.unwrap_or_default();
    let architecture = found.architecture.unwrap_or_default();
    // Nodes include the ARM variant in the architecture and images do not, so accept any (SwarmKit
    // issue 2294).
    let is_arm = architecture.eq_ignore_ascii_case("arm");
    (os != "unknown")
        .then(|| Platform { architecture: if is_arm { String::new() } else { architecture }, os })
}

/// Decodes a login for the registry of an image. Returns `None` if it is empty or names a different
/// registry: the classic image store would send it to any host.
fn credentials(login: &PullOptions, image: &str) -> Result<Option<DockerCredentials>, String> {
    let encoded = &login.registry_auth;
    let is_foreign = |address: String| !is_same_registry(&address, &registry_of(image));
    if encoded.is_empty() || server_address(encoded).is_some_and(is_foreign) {
        return Ok(None);
    }
    let json = registry_auth::decode(encoded).ok_or("the registry credentials are not base64")?;
    // The reason would quote the credentials.
    let read = serde_json::from_slice(&json);
    read.map_err(|_| "the registry credentials are not JSON".to_owned())
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE};

    use super::*;

    #[test]
    fn references_split_into_name_and_tag_or_digest() {
        for (image, parts) in [
            ("busybox", ("busybox", "latest")),
            ("busybox:1.36", ("busybox", "1.36")),
            ("host:5000/a/b", ("host:5000/a/b", "latest")),
            ("host:5000/a/b:v1", ("host:5000/a/b", "v1")),
            ("a/b:v1@sha256:00ff", ("a/b", "sha256:00ff")),
            ("a@sha256:00ff", ("a", "sha256:00ff")),
        ] {
            assert_eq!(split_reference(image), parts, "{image}");
        }
    }

    #[test]
    fn a_repeated_report_of_a_layer_is_no_progress() {
        let step = |id: &str, status: &str, current: i64| {
            let step = serde_json::json!({
                "id": id, "status": status, "progressDetail": { "current": current },
            });
            serde_json::from_value(step).unwrap()
        };
        let mut layers = Layers::default();
        assert!(layers.advance(step("a", "Downloading", 20)));
        assert!(layers.advance(step("b", "Downloading", 20)));
        assert!(!layers.advance(step("a", "Downloading", 20)));
        assert!(layers.advance(step("a", "Downloading", 21)) && !layers.is_extracting());
        assert!(layers.advance(step("a", "Extracting", 21)) && layers.is_extracting());
        assert!(layers.advance(step("a", "Pull complete", 0)) && !layers.is_extracting());
    }

    fn login(registry_auth: &str) -> PullOptions {
        PullOptions { registry_auth: registry_auth.to_owned() }
    }

    #[test]
    fn credentials_are_used_only_for_their_registry() {
        let login = login(&URL_SAFE.encode(r#"{"password":"p","serveraddress":"a.test"}"#));
        assert!(credentials(&login, "a.test/web").unwrap().is_some());
        for image in ["b.test/web", "a.test:5000/web", "a.test", "web"] {
            assert_eq!(credentials(&login, image), Ok(None), "{image}");
        }
    }

    #[test]
    fn credentials_read_in_either_alphabet_and_never_show_in_errors() {
        let json = br#"{"username":"u??>","password":"canary"}"#;
        for encoded in [URL_SAFE.encode(json), STANDARD_NO_PAD.encode(json)] {
            let read = credentials(&login(&encoded), "web").unwrap().unwrap();
            assert_eq!(read.username.as_deref(), Some("u??>"));
            assert_eq!(read.password.as_deref(), Some("canary"));
        }
        let error = credentials(&login(&URL_SAFE.encode(b"canary")), "web").unwrap_err();
        assert!(!error.contains("canary"));
        assert!(credentials(&login("%%%"), "web").is_err());
        assert_eq!(credentials(&login(""), "web"), Ok(None));
    }
}
