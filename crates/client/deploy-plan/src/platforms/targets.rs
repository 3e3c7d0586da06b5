//! Decides which platforms of `build.platforms` are built, and which of them must succeed.
//!
//! A file may list platforms that its builder cannot build. A failure therefore stops a deploy only
//! if it leaves no image for the platform that the nodes would choose, or takes nodes from a
//! service.

use types::image::{PLATFORMS_MAX, is_stored};
use types::node::Platform;
use wire::api::ServiceSpec;

use super::{Fleet, REQUIRED, accepts, platform_of, platforms_in};
use crate::spec::container;

/// One build of an image for several platforms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// The platform as the file writes it, possibly with a variant.
    pub text: String,
    /// The platform as the image names it.
    pub platform: Platform,
    /// Whether the deploy is refused if this build fails.
    pub is_required: bool,
}

impl Fleet {
    /// Returns the builds for a list of platforms. The first is the one to take if only one can be
    /// built. There are none if no node that fits has a listed platform.
    ///
    /// It leaves out what is not a platform, and all but the first variant of an architecture.
    /// `users` and `deployed` are as for [`Self::choose`].
    pub fn targets(
        &self,
        listed: &[String],
        users: &[&ServiceSpec],
        deployed: &[&ServiceSpec],
    ) -> Vec<Target> {
        let fitting: Vec<_> = users.iter().flat_map(|spec| self.fitting_platforms(spec)).collect();
        let is_needed =
            |node: &Platform| deployed.iter().any(|spec| has_stored_image_for(spec, node));

        let mut targets: Vec<Target> = Vec::new();
        for text in listed {
            let Some(platform) = parse(text) else { continue };
            if targets.iter().all(|target| target.platform != platform) {
                let is_required =
                    fitting.iter().any(|node| node.of_images() == platform && is_needed(node));
                targets.push(Target { text: text.clone(), platform, is_required });
            }
        }

        let position =
            |node: &Platform| targets.iter().position(|target| target.platform == node.of_images());
        let candidates = fitting.iter().filter(|node| position(node).is_some()).cloned();
        let Some(first) = self.choose_from(candidates, users, deployed).and_then(|p| position(&p))
        else {
            return Vec::new();
        };

        targets[..=first].rotate_right(1);
        targets[0].is_required = true;
        targets.truncate(PLATFORMS_MAX);
        targets
    }

    /// Returns the platforms of the nodes that fit a service. If none does yet, any may.
    fn fitting_platforms(&self, spec: &ServiceSpec) -> Vec<Platform> {
        let mut nodes = self.holders(spec, REQUIRED).unwrap_or_else(|| self.allowed(spec));
        if nodes.is_empty() {
            nodes.extend(&self.nodes);
        }
        nodes.into_iter().map(platform_of).collect()
    }
}

fn has_stored_image_for(spec: &ServiceSpec, node: &Platform) -> bool {
    container(spec).is_some_and(|container| is_stored(&container.image))
        && platforms_in(spec).iter().any(|wanted| accepts(wanted, node))
}

/// Reads `OS/ARCHITECTURE[/VARIANT]`, or an architecture alone.
fn parse(text: &str) -> Option<Platform> {
    let complete = text.parse::<run_options::Platform>().ok()?.to_string();
    let mut parts = complete.split('/').map(str::to_owned);
    Some(Platform { os: parts.next()?, architecture: parts.next()? }.of_images())
}
