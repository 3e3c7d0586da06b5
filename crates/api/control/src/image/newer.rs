//! Finds the services whose tag has moved in its registry. Nothing is updated.
//!
//! The leader asks [`ImageChecks::next`] which image to look up, resolves its tag as `compose pull`
//! does, and [records](ImageChecks::record) the answer. Registries count such a lookup as a pull,
//! so the checks are spread out to leave the rate limit to deploys. All times are monotonic, and
//! the results are only in the leader's memory.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_state::State;
use registry_auth::registry_of;
use types::container::PullOptions;
use types::image::{CHECK_LABEL, is_stored, repository};
use types::naming::STACK_LABEL;
use types::one_off::OneOff;
use types::{ContainerSpec, Service};
use wire::swarm::v1 as pb;

/// The time between two checks of an image.
const CHECK_PERIOD: Duration = Duration::from_secs(24 * 3_600);

/// The time between two requests to a registry.
const REGISTRY_PAUSE: Duration = Duration::from_secs(20 * 60);

/// The pause after a registry has reported its rate limit. Docker Hub counts over six hours.
const LIMITED_PAUSE: Duration = Duration::from_secs(6 * 3_600);

/// The wait before the first request to a registry, so that leader changes cause no bursts.
const FIRST_PAUSE: Duration = Duration::from_secs(2 * 60);

const LISTED_MAX: usize = 1_000;

/// Service label: the image as the compose file names it.
const DECLARED_IMAGE_LABEL: &str = "com.docker.stack.image";

/// A question to a registry.
#[derive(Debug)]
pub struct Lookup {
    /// The image that a service runs, as `NAME:TAG@DIGEST`.
    image: String,
    /// The login of that service.
    pub login: PullOptions,
}

impl Lookup {
    /// Returns the name and tag to resolve.
    pub fn tag(&self) -> &str {
        without_digest(&self.image)
    }
}

#[derive(Debug, Default)]
struct Check {
    due_at: Duration,
    has_moved: bool,
    has_failed: bool,
}

/// The results and the schedule of the checks.
#[derive(Debug, Default)]
pub struct ImageChecks {
    /// The keys include the digest, so that no result applies to an image that is deployed later.
    by_image: BTreeMap<String, Check>,
    /// When each registry may be asked again.
    paused_until: BTreeMap<String, Duration>,
}

impl ImageChecks {
    /// Returns the lookup that is most overdue among those whose registry may be asked.
    pub fn next(&mut self, state: &State, now: Duration) -> Option<Lookup> {
        let containers: Vec<_> = state
            .services()
            .iter()
            .filter_map(|service| checked_container(state, service))
            .collect();

        let images: BTreeSet<_> = containers.iter().map(|container| &container.image).collect();
        let registries: BTreeSet<_> = images.iter().map(|image| registry_of(image)).collect();
        self.by_image.retain(|image, _| images.contains(image));
        self.paused_until.retain(|registry, until| now < *until || registries.contains(registry));
        for image in images {
            self.by_image.entry(image.clone()).or_insert(Check { due_at: now, ..Check::default() });
        }
        for registry in registries {
            self.paused_until.entry(registry).or_insert(now + FIRST_PAUSE);
        }

        let due_at = |container: &ContainerSpec| self.by_image[&container.image].due_at;
        let container = containers
            .into_iter()
            .filter(|container| due_at(container) <= now)
            .filter(|container| self.paused_until[&registry_of(&container.image)] <= now)
            .min_by_key(|container| due_at(container))?;
        let login = container.pull_options.clone().unwrap_or_default();
        Some(Lookup { image: container.image.clone(), login })
    }

    /// Records what the tag resolves to, as `NAME:TAG@DIGEST`, or the engine's error.
    pub fn record(&mut self, lookup: Lookup, answer: &Result<String, String>, now: Duration) {
        // The engine forwards only the text of the registry's error.
        let is_limited = answer
            .as_ref()
            .is_err_and(|error| error.to_lowercase().replace(' ', "").contains("toomanyrequests"));
        let pause = if is_limited { LIMITED_PAUSE } else { REGISTRY_PAUSE };
        self.paused_until.insert(registry_of(&lookup.image), now + pause);

        let check = self.by_image.entry(lookup.image.clone()).or_default();
        check.due_at = now + CHECK_PERIOD;
        check.has_failed = answer.is_err();
        if let Ok(newest) = answer {
            check.has_moved = newest.rsplit('@').next() != lookup.image.rsplit('@').next();
        }
    }

    /// Lists the results for the services of `state`.
    pub fn list(&self, state: &State) -> pb::ListNewerImagesResponse {
        let mut images = Vec::new();
        let mut unchecked = BTreeSet::new();
        for service in state.services().by_name_prefix("") {
            let Some(container) = checked_container(state, service) else { continue };
            let Some(check) = self.by_image.get(&container.image) else { continue };

            let image = without_digest(&container.image).to_owned();
            if check.has_moved {
                let hint = how_to_apply(service, &image);
                images.push(pb::NewerImage {
                    service: service.spec.annotations.name.clone(),
                    image,
                    hint,
                });
            } else if check.has_failed {
                unchecked.insert(image);
            }
        }

        images.truncate(LISTED_MAX);
        pb::ListNewerImagesResponse {
            images,
            unchecked: unchecked.into_iter().take(LISTED_MAX).collect(),
        }
    }
}

fn without_digest(image: &str) -> &str {
    image.split_once('@').map_or(image, |(tag, _)| tag)
}

/// Returns the container of a service if a deploy has resolved its tag in a registry.
fn checked_container<'a>(state: &State, service: &'a Service) -> Option<&'a ContainerSpec> {
    let setting = state.cluster()?.spec.annotations.labels.get(CHECK_LABEL);
    if setting.is_some_and(|value| value == "off") || OneOff::of(&service.spec).is_some() {
        return None;
    }

    let container = service.spec.task.container()?;
    let (tag, _) = container.image.split_once('@')?;
    let declared = service.spec.annotations.labels.get(DECLARED_IMAGE_LABEL);
    let is_pinned_by_user =
        repository(tag) == tag || declared.is_some_and(|image| image.contains('@'));
    (!is_stored(tag) && !is_pinned_by_user).then_some(container)
}

fn how_to_apply(service: &Service, image: &str) -> String {
    let name = &service.spec.annotations.name;
    match service.spec.annotations.labels.get(STACK_LABEL) {
        Some(stack) => format!(
            "run `swarmctl compose up -d --pull always` in the project {stack}, or repeat its \
             `stack deploy`"
        ),
        None => format!("apply it with `swarmctl service update --image {image} {name}`"),
    }
}

#[cfg(test)]
mod tests {
    use types::entropy::SeededEntropy;
    use types::{Cluster, ClusterId, ClusterSpec, ServiceId, ServiceSpec, Timestamp};

    use super::*;

    fn running(images: &[&str], setting: &str) -> State {
        let mut cluster = Cluster::new(ClusterId::MIN, ClusterSpec::default());
        cluster.spec.annotations.labels.insert(CHECK_LABEL.into(), setting.into());

        let mut entropy = SeededEntropy::new(1);
        let mut objects = vec![cluster.into()];
        for (number, image) in images.iter().enumerate() {
            let mut spec = ServiceSpec::default();
            spec.annotations.name = format!("s{number}");
            spec.task.container_mut().unwrap().image = (*image).to_owned();
            objects.push(Service::new(ServiceId::random(&mut entropy), spec).into());
        }
        test_state::state_with(Timestamp::ZERO, objects)
    }

    /// Plays 25 hours, and returns the minutes at which a registry was asked.
    fn play(checks: &mut ImageChecks, state: &State, answer: &Result<String, String>) -> Vec<u64> {
        let asks = |minute: &u64| {
            let now = Duration::from_secs(60 * minute);
            checks.next(state, now).map(|lookup| checks.record(lookup, answer, now)).is_some()
        };
        (0..25 * 60).filter(asks).collect()
    }

    #[test]
    fn each_image_is_checked_once_a_day_and_listed_until_it_is_updated() {
        let skipped = ["local:1", "fixed@sha256:1", "swarmd.internal/web:1@sha256:1"];
        let checked = ["db:17@sha256:1", "db:17@sha256:1", "web:1@sha256:2"];
        let state = running(&[checked, skipped].concat(), "on");
        let mut checks = ImageChecks::default();
        assert_eq!(play(&mut checks, &state, &Ok("any@sha256:2".into())), [2, 22, 1_442, 1_462]);

        let listed: Vec<_> =
            checks.list(&state).images.into_iter().map(|row| row.service).collect();
        assert_eq!(listed, ["s0", "s1"]);
        assert_eq!(checks.list(&running(&["db:17@sha256:3"], "on")).images, []);
    }

    #[test]
    fn a_rate_limit_pauses_only_its_registry_and_the_setting_stops_all() {
        let images = ["db:17@sha256:1", "web:1@sha256:1", "other.test/app:1@sha256:1"];
        let limited = Err("toomanyrequests: slow down".to_owned());
        let state = running(&images, "on");
        let mut checks = ImageChecks::default();
        let asked = play(&mut checks, &state, &limited);
        assert!(asked[..2] == [2, 3] && asked[2] > 360, "{asked:?}");
        assert_eq!(checks.list(&state).unchecked.len(), 3);

        assert!(play(&mut ImageChecks::default(), &running(&images, "off"), &limited).is_empty());
    }
}
