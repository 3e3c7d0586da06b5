//! The answers of an executor that has no Docker Engine.

pub use overlay::Attached;
pub use tokio::sync::watch;
pub use types::container::PullOptions;
pub use types::data_path::TunnelReport;
pub use types::{ContainerSpec, TaskId};

/// Implements the methods of [`Executor`](crate::Executor) that need a Docker Engine, for an
/// executor that has none. They are not defaults of the trait, so that a wrapper of an executor
/// that has an engine cannot inherit them by mistake.
#[macro_export]
macro_rules! without_engine {
    () => {
        fn request(
            &self,
            _: Option<$crate::engineless::TaskId>,
            _: $crate::EngineRequest,
        ) -> $crate::BoxFuture<'_, Result<$crate::RunningCommand, $crate::ExecError>> {
            let why = format!("the {} executor has no Docker Engine", self.name());
            Box::pin(std::future::ready(Err($crate::ExecError::Rejected(why))))
        }

        fn resolve<'a>(
            &'a self,
            _: &'a str,
            _: &'a $crate::engineless::PullOptions,
        ) -> $crate::BoxFuture<'a, Result<Option<$crate::ResolvedImage>, $crate::ExecError>> {
            Box::pin(std::future::ready(Ok(None)))
        }

        fn vanished(&self, _: $crate::engineless::TaskId) -> $crate::BoxFuture<'_, $crate::Exit> {
            Box::pin(std::future::pending())
        }

        fn take_down(&self) -> $crate::BoxFuture<'_, Result<(), $crate::ExecError>> {
            Box::pin(std::future::ready(Ok(())))
        }

        fn networks(
            &self,
        ) -> Option<&$crate::engineless::watch::Sender<Option<$crate::engineless::Attached>>> {
            None
        }

        fn tunnel(
            &self,
        ) -> Option<$crate::engineless::watch::Receiver<Option<$crate::engineless::TunnelReport>>> {
            None
        }

        fn attach_through(&self, _: std::sync::Arc<dyn $crate::Attacher>) {}

        fn fetch_images_from(&self, _: std::sync::Arc<dyn $crate::ImageSource>) {}

        fn export_image<'a>(
            &'a self,
            _: &'a $crate::engineless::ContainerSpec,
            _: $crate::ByteSink,
        ) -> $crate::BoxFuture<'a, Result<(), $crate::ExecError>> {
            let why = format!("the {} executor has no Docker Engine", self.name());
            Box::pin(std::future::ready(Err($crate::ExecError::Rejected(why))))
        }

        fn engine_proxy(&self) -> Option<std::sync::Arc<dyn $crate::EngineProxy>> {
            None
        }
    };
}
