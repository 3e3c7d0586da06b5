//! Fetches the images of the tasks that a failover would start on this node.
//!
//! A pull can take far longer than all other steps of a failover, and its registry may be down by
//! then. An image that cannot be fetched is reported with the node's copy, so that it becomes a
//! problem while the primary still runs.
//!
//! Images that nothing needs give way to the growth of the copies.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use backoff::Backoff;
use executor::{BoxFuture, Executor};
use tokio::sync::watch;
use tokio::time::sleep;
use types::ContainerSpec;
use types::container::PullOptions;
use types::id::ReplicationGroupId;
use wire::swarm::v1::StandbyImage;

use crate::backing;
use crate::files::Result;
use crate::follower::Orders;

/// How often the node checks that it still has the images. A user may have pruned them.
const CHECK_PERIOD: Duration = Duration::from_secs(60 * 60);

/// The delay after a failure. It grows large because registries limit the rate of pulls.
const RETRY: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(10 * 60));

/// A group grows only while a fifth of the disk stays free, so unused images go earlier.
const FREE_PERCENT: u64 = 25;

/// Images stay while the groups have room for this many times their size: enough to double twice.
const ROOM_FACTOR: u64 = 3;

const SPACE_PERIOD: Duration = Duration::from_secs(5);

/// Why the node lacks an image, for each group that needs one.
pub(crate) type ImageErrors = BTreeMap<ReplicationGroupId, String>;

/// Keeps the wanted images on the node until the future is dropped.
pub(crate) async fn keep<'a>(
    mut wanted: watch::Receiver<Vec<StandbyImage>>,
    errors: watch::Sender<ImageErrors>,
    fetch: impl Fn(ContainerSpec) -> BoxFuture<'a, Result<()>>,
) -> ! {
    let mut retry = RETRY;
    loop {
        let images = wanted.borrow_and_update().clone();
        let pass = async {
            let found = fetch_all(&images, &fetch).await;
            let pause = if found.is_empty() { CHECK_PERIOD } else { retry.next_delay() };
            errors.send_if_modified(|known| std::mem::replace(known, found.clone()) != found);
            sleep(pause).await;
        };

        // A new image must not wait behind the pull of the old one, or inherit its error.
        tokio::select! {
            () = pass => {}
            Ok(()) = wanted.changed() => {
                retry.reset();
                errors.send_if_modified(|known| !std::mem::take(known).is_empty());
            }
        }
    }
}

/// Removes unused images whenever they take the room of a group that grows, until the future is
/// dropped. `storage` has the copies.
pub(crate) async fn keep_room(
    executor: &dyn Executor,
    storage: &Path,
    orders: watch::Receiver<Orders>,
    wanted: watch::Receiver<Vec<StandbyImage>>,
) -> ! {
    loop {
        sleep(SPACE_PERIOD).await;

        // The orders arrive after the list of images, so that is known by then.
        let growing_bytes: u64 = orders
            .borrow()
            .values()
            .filter(|order| order.spec.grows() && !order.is_obsolete)
            .map(|order| order.spec.size)
            .sum();
        let is_short = growing_bytes > 0
            && backing::room_bytes(storage).is_ok_and(|room| room < ROOM_FACTOR * growing_bytes);

        if is_short && let Some(engine) = executor.engine() {
            let kept: Vec<_> = wanted.borrow().iter().map(|image| image.name.clone()).collect();
            engine.free_space(storage, FREE_PERCENT, &kept).await;
        }
    }
}

async fn fetch_all<'a>(
    images: &[StandbyImage],
    fetch: &impl Fn(ContainerSpec) -> BoxFuture<'a, Result<()>>,
) -> ImageErrors {
    let mut errors = ImageErrors::new();
    for image in images {
        let login = Some(image.registry_auth.clone()).filter(|auth| !auth.is_empty());
        let spec = ContainerSpec {
            image: image.name.clone(),
            labels: image.labels.clone().into_iter().collect(),
            pull_options: login.map(|registry_auth| PullOptions { registry_auth }),
            ..ContainerSpec::default()
        };

        if let (Ok(group), Err(error)) = (image.mirror_id.parse(), fetch(spec).await) {
            let cause = error.lines().next().unwrap_or_default();
            errors.entry(group).or_insert(format!("cannot get the image of a task: {cause}"));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    fn image(name: &str) -> StandbyImage {
        let mirror_id = ReplicationGroupId::MIN.to_string();
        StandbyImage { mirror_id, name: name.to_owned(), ..StandbyImage::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn a_missing_image_is_reported_until_it_arrives_and_no_pull_blocks_a_later_deploy() {
        let registry = Arc::new(Mutex::new(vec!["app:1"]));
        let offered = registry.clone();
        let fetch = move |spec: ContainerSpec| -> BoxFuture<'static, Result<()>> {
            let exists = offered.lock().unwrap().contains(&spec.image.as_str());
            match spec.image.as_str() {
                "endless" => Box::pin(std::future::pending()),
                _ if exists => Box::pin(async { Ok(()) }),
                _ => Box::pin(async move { Err(format!("no {}\nhint: push it", spec.image)) }),
            }
        };
        let (wanted, orders) = watch::channel(vec![image("endless")]);
        let (sender, mut errors) = watch::channel(ImageErrors::new());
        tokio::spawn(keep(orders, sender, fetch));
        sleep(CHECK_PERIOD).await;

        wanted.send_replace(vec![image("app:1"), image("app:2")]);
        errors.changed().await.unwrap();
        let expected = "cannot get the image of a task: no app:2".to_owned();
        assert_eq!(*errors.borrow(), [(ReplicationGroupId::MIN, expected)].into());

        registry.lock().unwrap().push("app:2");
        errors.changed().await.unwrap();
        assert!(errors.borrow().is_empty());

        registry.lock().unwrap().clear();
        errors.changed().await.unwrap();
        assert!(errors.borrow()[&ReplicationGroupId::MIN].ends_with("no app:1"));
    }
}
