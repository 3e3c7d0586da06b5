//! Where an image comes from: the managers, or its registry with one login or the other.

use executor::{ExecError, ResolvedImage};
use types::ContainerSpec;
use types::container::PullOptions;
use types::image::{engine_name, is_stored};

use super::{Images, pull, resolve};
use crate::engine::Engine;
use crate::logins;

impl Images {
    /// Loads a stored image, or pulls another one. The node's credentials come before those of the
    /// service, which may have expired.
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
            Ok(login) => ContainerSpec {
                pull_options: login,
                ..spec.clone()
            },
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

    /// Loads the managers' copy of a registry image that could not be pulled, and returns its name
    /// in the engine. Without a copy for this node's architecture, it returns `error`.
    pub(crate) async fn fetch_copy(
        &self,
        engine: &Engine,
        spec: &ContainerSpec,
        error: ExecError,
    ) -> Result<String, ExecError> {
        let own = self.architecture.get();
        let copy = self.loader.copy_of(&spec.image).await;
        let copy = copy.filter(|copy| own.is_none_or(|own| *own == copy.platform.architecture));
        let Some(copy) = copy else { return Err(error) };
        tracing::warn!(image = spec.image, %error, "using the managers' copy of the image");
        let local = ContainerSpec {
            image: copy.engine_name(),
            ..spec.clone()
        };
        self.fetch(engine, &local).await.map(|()| local.image)
    }

    /// Asks a registry for the digest of a tag, with the node's credentials if none are given.
    pub(crate) async fn resolve(
        &self,
        engine: &Engine,
        image: &str,
        login: &PullOptions,
    ) -> Result<Option<ResolvedImage>, ExecError> {
        let own = match login.registry_auth.is_empty() {
            true => self.own_login(image).await.ok().flatten(),
            false => None,
        };
        resolve(engine, image, own.as_ref().unwrap_or(login)).await
    }

    async fn own_login(&self, image: &str) -> Result<Option<PullOptions>, String> {
        let Some(file) = self.registry_config.get() else {
            return Ok(None);
        };
        let login = logins::login(file, image).await;
        login.inspect_err(|error| tracing::warn!(image, error, "cannot get registry credentials"))
    }
}
