//! The tags of projects.

use types::image::{Builder, STAGING_TIME};
use types::naming::STACK_LABEL;

use super::*;
use crate::image::builds::Source;
use crate::image::meaning::Meaning;

const NAME: &str = "web:latest";

fn in_project(project: &str, image: &str) -> ServiceSpec {
    let mut spec = spec(image);
    spec.annotations.name = format!("{project}_web");
    spec.annotations.labels.insert(STACK_LABEL.to_owned(), project.to_owned());
    spec
}

fn asked_by(project: &str) -> pb::FindImageRequest {
    pb::FindImageRequest {
        name: NAME.to_owned(),
        project: project.to_owned(),
        has_build: false,
        source: Some(pb::DeploySource::default()),
    }
}

impl Store {
    fn wait(&mut self, time: std::time::Duration) {
        self.0 = Draft::new(self.0.state(), self.0.state().time().plus(time));
    }

    fn stage(&mut self, project: &str, version: u8) -> Result<String> {
        let revision = &format!("commit{version}");
        let source = Source { project, revision, builder: Builder::Named, ..Source::default() };
        self.stage_from(source, version)
    }

    fn stage_from(&mut self, source: Source<'_>, version: u8) -> Result<String> {
        self.wait(std::time::Duration::from_secs(1));
        builds::stage(&mut self.0, manifest(NAME, version), source, &mut self.1)
    }

    fn build(&mut self, project: &str, version: u8) -> String {
        let reference = self.stage(project, version).unwrap();
        builds::accept(&mut self.0, project, std::slice::from_ref(&reference)).unwrap();
        reference
    }

    fn build_from(&mut self, source: Source<'_>, version: u8) -> String {
        let reference = self.stage_from(source, version).unwrap();
        builds::accept(&mut self.0, source.project, std::slice::from_ref(&reference)).unwrap();
        reference
    }

    fn find(&self, request: &pb::FindImageRequest) -> pb::FindImageResponse {
        meaning::find(self.0.state(), request).unwrap()
    }

    /// Returns why a deploy of `live` from a checkout and a commit fails.
    fn refusal(&self, checkout: &str, revision: &str) -> String {
        let source =
            pb::DeploySource { checkout: checkout.to_owned(), revision: revision.to_owned() };
        self.find(&pb::FindImageRequest { source: Some(source), ..asked_by("live") }).refusal
    }

    fn withdraw(&mut self, project: &str, reference: String) {
        let request = pb::SettleBuildsRequest {
            project: project.to_owned(),
            accepted: Vec::new(),
            withdrawn: vec![reference],
        };
        builds::settle(&mut self.0, &request).unwrap();
    }

    fn run(&mut self, project: &str, image: &str) {
        let spec = in_project(project, image);
        service::create(&mut self.0, spec, Timestamp::ZERO, &mut self.1).unwrap();
    }

    fn meaning<'a>(&'a self, project: &'a str) -> Meaning<'a> {
        meaning::of(self.0.state(), project, "web")
    }

    fn service_id(&self, project: &str) -> String {
        let mut services = self.0.state().services().iter();
        services.find(|s| meaning::project_of(&s.spec) == Some(project)).unwrap().id.to_string()
    }

    fn version_in(&self, project: &str) -> Option<u8> {
        Some(self.meaning(project).image()?.manifest.config.digest.0[0])
    }
}

#[test]
fn a_build_moves_the_tag_of_its_project_and_a_push_those_of_all() {
    let mut store = Store::new();
    store.push(NAME, 1).unwrap();
    store.build("live", 2);
    let newest = store.build("trial", 3);
    let versions = |store: &Store| ["live", "trial", "new"].map(|name| store.version_in(name));
    assert_eq!(versions(&store), [Some(2), Some(3), Some(1)]);
    assert_eq!(image_named(store.0.state(), NAME).unwrap().reference(), newest);

    assert_eq!(store.find(&asked_by("live")).newer_in, ["trial"]);
    assert!(prune(&mut store.0, false).unwrap().deleted.is_empty());

    commit_explicit(&mut store.0, manifest(NAME, 4), &mut store.1).unwrap();
    assert_eq!(versions(&store), [Some(4); 3]);
    assert_eq!(store.versions(), [4].into());
}

#[test]
fn a_project_without_a_tag_keeps_what_it_runs() {
    let mut store = Store::new();
    let first = store.build("trial", 1);
    store.run("borrower", &first);
    store.run("puller", "web");
    store.build("trial", 2);

    assert_eq!(store.version_in("borrower"), Some(1));
    assert_eq!(store.meaning("puller"), Meaning::Nothing);
    assert!(matches!(store.meaning("new"), Meaning::Foreign(_)));
    store.build("live", 3);
    assert_eq!(store.meaning("new"), Meaning::Ambiguous);

    let is_exposed = |builder| meaning::is_plain_name_used_outside(store.0.state(), builder, NAME);
    assert!(is_exposed("trial") && !is_exposed("puller"));
}

#[test]
fn a_project_that_builds_a_name_is_offered_only_the_single_build_of_a_deployed_one() {
    let mut store = Store::new();
    let built = store.build("trial", 1);
    let consumer = asked_by("live");
    let builder = pb::FindImageRequest { has_build: true, ..asked_by("live") };
    assert_eq!(store.find(&builder).reference, built);

    store.run("trial", &built);
    assert_eq!(store.find(&builder).reference, built);

    let built = store.build("trial", 2);
    let withheld = store.find(&builder);
    assert_eq!((withheld.origin(), withheld.reference.as_str()), (pb::ImageOrigin::Foreign, ""));
    assert_eq!(store.find(&consumer).reference, built);

    store.run("live", &built);
    assert_eq!(store.find(&builder).reference, built);
}

fn named(project: &str, builder: Builder) -> Source<'_> {
    Source { project, builder, ..Source::default() }
}

#[test]
fn a_stack_follows_a_checkout_until_it_builds_or_the_checkout_is_deployed() {
    let checkout = named("repo", Builder::Directory);
    let mut store = Store::new();
    store.push(NAME, 1).unwrap();
    let first = store.build_from(checkout, 2);
    assert_eq!(store.version_in("live"), Some(2));

    store.run("live", &first);
    store.build_from(checkout, 3);
    assert_eq!(store.find(&asked_by("live")).followed_project, "repo");

    // A build counts as the newest even if it results in the image that the tag has.
    for _ in 0..2 {
        store.build("live", 4);
        assert_eq!(store.version_in("live"), Some(4));
        store.build_from(checkout, 3);
        assert_eq!(store.version_in("live"), Some(3));
    }

    store.run("repo", &first);
    store.build_from(checkout, 5);
    assert_eq!((store.version_in("live"), store.refusal("", "").as_str()), (Some(4), ""));

    // It is still an environment after `compose down`.
    let id = store.service_id("repo");
    service::remove(&mut store.0, &id).unwrap();
    store.build_from(checkout, 6);
    assert_eq!(store.version_in("live"), Some(4));
    assert!(store.refusal("", "").contains("--images-from repo"));
}

#[test]
fn the_order_of_builds_does_not_depend_on_the_clock() {
    let mut store = Store::new();
    let own = store.stage("live", 1).unwrap();
    let other = store.stage_from(named("repo", Builder::Directory), 2).unwrap();

    for (project, reference, version) in
        [("repo", other.clone(), 2), ("live", own, 1), ("repo", other, 2)]
    {
        builds::accept(&mut store.0, project, &[reference]).unwrap();
        assert_eq!(store.version_in("live"), Some(version));
    }
}

#[test]
fn a_newer_build_of_a_named_undeployed_project_stops_a_deploy() {
    let mut store = Store::new();
    store.build("live", 1);
    let newer = store.build("ci", 2);
    assert!(store.refusal("", "").contains("--images-from ci"));
    assert!(meaning::refuse_passing_over(store.0.state(), "live", NAME).is_err());

    store.build("live", 1);
    assert_eq!(store.refusal("", ""), "");
    store.build("ci", 2);
    store.run("ci", &newer);
    assert_eq!((store.version_in("live"), store.refusal("", "").as_str()), (Some(1), ""));
}

#[test]
fn a_build_that_goes_to_the_registry_does_not_stop_a_stack_that_pulls() {
    let mut store = Store::new();
    store.run("live", "web");
    store.build_from(named("ci", Builder::Publisher), 1);
    assert_eq!((store.meaning("live"), store.refusal("", "").as_str()), (Meaning::Nothing, ""));

    store.build("ci", 2);
    assert!(store.refusal("", "").contains("--images-from ci"));
}

#[test]
fn a_build_of_unknown_naming_is_followed_but_never_replaces_an_own_one() {
    let checkout = named("repo", Builder::Unknown);
    let mut store = Store::new();
    let first = store.build_from(checkout, 1);
    store.run("live", &first);
    store.build_from(checkout, 2);
    assert_eq!(store.version_in("live"), Some(2));

    store.build("live", 3);
    store.build_from(checkout, 4);
    assert_eq!(store.version_in("live"), Some(3));
    assert!(store.refusal("", "").contains("--images-from repo"));
}

#[test]
fn a_deploy_notices_that_another_build_has_replaced_its_own() {
    for (first, second) in [("live", "live"), ("repo", "repo"), ("repo", "clone")] {
        let source = |project, checkout, revision| Source {
            inputs: "",
            checkout,
            revision,
            ..named(project, Builder::Directory)
        };
        let mut store = Store::new();
        store.build_from(source(first, "ann", "aaaaaaa"), 1);
        assert_eq!(store.refusal("ann", "aaaaaaa"), "");
        store.build_from(source(second, "bob", "bbbbbbb"), 2);
        store.build_from(source(second, "cat", "ccccccc"), 3);

        for (checkout, revision) in [("ann", ""), ("runner", "aaaaaaaa"), ("cat", "bbbbbbb")] {
            assert!(store.refusal(checkout, revision).contains("of commit ccccccc"), "{checkout}");
        }
        for (checkout, revision) in
            [("cat", "ddddddd"), ("ann", "ccccccc"), ("dan", "aaaaaaa-dirty")]
        {
            assert_eq!(store.refusal(checkout, revision), "", "{checkout}");
        }

        store.wait(STAGING_TIME);
        assert_eq!(store.refusal("ann", "aaaaaaa"), "");
    }
}

#[test]
fn a_layer_without_a_size_becomes_the_stored_one() {
    let mut store = Store::new();
    store.push(NAME, 1).unwrap();
    let mut partial = manifest("other", 2);
    for layer in &mut partial.layers {
        layer.size_bytes = 0;
    }

    complete_layers(store.0.state(), &mut partial);

    assert_eq!(partial.layers, [blob(200), Blob { size_bytes: 0, ..blob(102) }]);
}

#[test]
fn a_staged_image_has_no_name_and_lasts_until_it_is_withdrawn_or_expires() {
    let mut store = Store::new();
    let live = store.build("live", 1);
    let staged = store.stage("live", 2).unwrap();
    store.stage("trial", 3).unwrap();
    store.push("other:1", 9).unwrap();
    assert_eq!(store.versions(), [1, 2, 3, 9].into());
    assert_eq!([store.version_in("live"), store.version_in("trial")], [Some(1), None]);
    assert!(builds::accept(&mut store.0, "trial", std::slice::from_ref(&staged)).is_err());

    // The refused build of one project may be the image of another.
    store.stage("trial", 1).unwrap();
    store.withdraw("trial", live.clone());
    store.withdraw("live", live);
    store.withdraw("live", staged);
    assert_eq!((store.versions(), store.version_in("live")), ([1, 3, 9].into(), Some(1)));

    store.wait(STAGING_TIME);
    prune(&mut store.0, false).unwrap();
    assert_eq!(store.versions(), [1, 9].into());
}

#[test]
fn removing_a_name_leaves_no_older_tag_behind() {
    let mut store = Store::new();
    store.push(NAME, 1).unwrap();
    let live = store.build("live", 2);
    store.run("live", &live);
    store.build("trial", 3);

    assert!(store.remove(NAME, false).is_err());
    assert_eq!(store.remove(NAME, true).unwrap().deleted.len(), 2);
    assert_eq!(store.meaning("live"), Meaning::Nothing);
}

#[test]
fn a_copy_has_its_own_name_and_the_revision_of_the_original() {
    let mut store = Store::new();
    let mut request = pb::CopyBuildRequest {
        project: "live".to_owned(),
        name: "live-web".to_owned(),
        source_project: "trial".to_owned(),
        source_reference: store.build("trial", 1),
        checkout: String::new(),
    };
    let copy = builds::copy(&mut store.0, &request, &mut store.1).unwrap();
    assert_eq!(copy, manifest("live-web", 1).reference());
    assert_eq!(builds::revision(store.0.state(), "live", &copy), "commit1");

    request.source_reference = NAME.to_owned();
    assert!(builds::copy(&mut store.0, &request, &mut store.1).is_err());
}

#[test]
fn a_lookup_without_a_source_is_told_to_upgrade_swarmctl() {
    let mut store = Store::new();
    store.build("live", 1);

    for project in ["live", ""] {
        let outdated = pb::FindImageRequest { source: None, ..asked_by(project) };
        let refusal = meaning::find(store.0.state(), &outdated).unwrap_err().to_string();
        assert!(refusal.contains("hint: upgrade swarmctl"), "{refusal}");
        assert_ne!(store.find(&asked_by(project)).reference, "");
    }
}

#[test]
fn a_build_needs_a_valid_project() {
    for project in ["", "a\nb", &"x".repeat(129)] {
        assert!(Store::new().stage(project, 1).is_err(), "{project}");
    }
}
