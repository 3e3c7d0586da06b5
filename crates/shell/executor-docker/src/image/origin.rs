//! Chooses the source of an image (the managers or its registry) and the credentials.

use std::time::Duration;

use executor::{ExecError, ResolvedImage};
use types::ContainerSpec;
use types::container::PullOptions;
use types::image::{Manifest, engine_name, is_stored};

use super::{Images, not_here, pull, resolve};
use crate::engine::Engine;
use crate::logins;

/// How long a pull may take before the managers are asked for a copy. A registry that drops packets
/// fails much later, and would delay a failover by that time.
const SLOW_PULL_THRESHOLD: Duration = Duration::from_secs(10);

impl Images {
    /// Loads an image from the managers if it is a stored image, and otherwise pulls it from its
    /// registry. The node's credentials are tried before the service's, which may have expired.
    pub(super) async fn obtain(
        &self,
        engine: &Engine,
        spec: &ContainerSpec,
    ) -> Result<(), ExecError> {
        if is_stored(&spec.image) {
            return Box::pin(self.loader.load(engine, &engine_name(&spec.image))).await;
        }
        let own = match self.own_login(&spec.image).await {
            Ok(None) => return pull(engine, spec).await,
            Ok(login) => ContainerSpec { pull_options: login, ..spec.clone() },
            // The image may be public, or the service may have credentials.
            Err(why) => {
                return pull(engine, spec).await.map_err(|error| match error {
                    ExecError::Rejected(denied) => ExecError::rejected(format!("{denied}; {why}")),
                    error => error,
                });
            }
        };
        match pull(engine, &own).await {
            Err(ExecError::Rejected(_)) if spec.pull_options.is_some() => pull(engine, spec).await,
            pulled => pulled,
        }
    }

    /// Fetches a missing image, and returns its name in the engine. If the pull fails or is slow,
    /// uses the managers' copy if there is one. `failure` is the error of a pull that was just
    /// attempted.
    pub(crate) async fn fetch_or_copy(
        &self,
        engine: &Engine,
        spec: &ContainerSpec,
        failure: Option<String>,
    ) -> Result<String, ExecError> {
        let pulled = async {
            match failure {
                Some(why) => Err(not_here(&spec.image, &why)),
                None => self.fetch(engine, spec).await,
            }
        };
        let delayed_copy = async {
            tokio::time::sleep(SLOW_PULL_THRESHOLD).await;
            self.copy_of(&spec.image).await
        };

        let (copy, reason) = tokio::select! {
            pulled = pulled => match pulled {
                Ok(()) => return Ok(spec.image.clone()),
                Err(error) => match self.copy_of(&spec.image).await {
                    Some(copy) => (copy, error.to_string()),
                    None => return Err(error),
                },
            },
            Some(copy) = delayed_copy => (copy, "the pull is slow".to_owned()),
        };

        tracing::warn!(image = spec.image, reason, "using the managers' copy of the image");
        let local = ContainerSpec { image: copy.engine_name(), ..spec.clone() };
        self.fetch(engine, &local).await.map(|()| local.image)
    }

    /// The managers' copy of a registry image, if it is for this node's architecture.
    async fn copy_of(&self, image: &str) -> Option<Manifest> {
        let source = self.loader.source().ok()?;
        let is_pinned = image.contains('@');
        if !is_pinned {
            return None;
        }

        let copy = source.describe(image).await.ok()?;
        let is_native =
            self.architecture.get().is_none_or(|native| *native == copy.platform.architecture);
        is_native.then_some(copy)
    }

    /// Asks a registry for the digest of a tag, with the credentials in the same order as a pull.
    pub(crate) async fn resolve(
        &self,
        engine: &Engine,
        image: &str,
        login: &PullOptions,
    ) -> Result<Option<ResolvedImage>, ExecError> {
        if let Ok(Some(own)) = self.own_login(image).await {
            let found = resolve(engine, image, &own).await;
            if found.is_ok() || login.registry_auth.is_empty() {
                return found;
            }
        }
        resolve(engine, image, login).await
    }

    async fn own_login(&self, image: &str) -> Result<Option<PullOptions>, String> {
        let Some(file) = self.registry_config.get() else {
            return Ok(None);
        };
        let login = logins::login(file, image).await;
        login.inspect_err(|error| tracing::warn!(image, error, "cannot get registry credentials"))
    }
}
