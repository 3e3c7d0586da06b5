//! The tags of projects.

use types::image::STAGING_TIME;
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
    pb::FindImageRequest { name: NAME.to_owned(), project: project.to_owned(), has_build: false }
}

impl Store {
    fn wait(&mut self, time: std::time::Duration) {
        self.0 = Draft::new(self.0.state(), self.0.state().time().plus(time));
    }

    fn stage(&mut self, project: &str, version: u8) -> Result<String> {
        self.wait(std::time::Duration::from_secs(1));
        let source = Source { project, revision: &format!("commit{version}") };
        builds::stage(&mut self.0, manifest(NAME, version), source, &mut self.1)
    }

    fn build(&mut self, project: &str, version: u8) -> String {
        let reference = self.stage(project, version).unwrap();
        builds::accept(&mut self.0, project, std::slice::from_ref(&reference)).unwrap();
        reference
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

    fn meaning(&self, project: &str) -> Meaning<'_> {
        meaning::of(self.0.state(), project, "web")
    }

    fn version_in(&self, project: &str) -> Option<u8> {
        Some(self.meaning(project).image()?.manifest.config.digest.0[0])
    }
}

#[test]
fn a_build_moves_the_tag_of_its_project_and_a_push_those_of_all() {
    let mut store = Store::at(NEWEST);
    store.push(NAME, 1).unwrap();
    store.build("live", 2);
    let newest = store.build("trial", 3);
    let versions = |store: &Store| ["live", "trial", "new"].map(|name| store.version_in(name));
    assert_eq!(versions(&store), [Some(2), Some(3), Some(1)]);
    assert_eq!(image_named(store.0.state(), NAME).unwrap().reference(), newest);

    assert_eq!(meaning::find(store.0.state(), &asked_by("live")).newer_in, ["trial"]);
    assert!(prune(&mut store.0, false).unwrap().deleted.is_empty());

    commit_explicit(&mut store.0, manifest(NAME, 4), &mut store.1).unwrap();
    assert_eq!(versions(&store), [Some(4); 3]);
    assert_eq!(store.versions(), [4].into());
}

#[test]
fn a_project_without_a_tag_keeps_what_it_runs() {
    let mut store = Store::at(NEWEST);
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
fn a_project_that_builds_a_name_is_not_offered_the_build_of_a_deployed_one() {
    let mut store = Store::at(NEWEST);
    let built = store.build("trial", 1);
    let consumer = asked_by("live");
    let builder = pb::FindImageRequest { has_build: true, ..asked_by("live") };
    assert_eq!(meaning::find(store.0.state(), &builder).reference, built);

    store.run("trial", &built);
    let withheld = meaning::find(store.0.state(), &builder);
    assert_eq!((withheld.origin(), withheld.reference.as_str()), (pb::ImageOrigin::Foreign, ""));
    assert_eq!(meaning::find(store.0.state(), &consumer).reference, built);

    store.run("live", &built);
    assert_eq!(meaning::find(store.0.state(), &builder).reference, built);
}

#[test]
fn a_staged_image_has_no_name_and_lasts_until_it_is_withdrawn_or_expires() {
    let mut store = Store::at(NEWEST);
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
    let mut store = Store::at(NEWEST);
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
    let mut store = Store::at(NEWEST);
    let mut request = pb::CopyBuildRequest {
        project: "live".to_owned(),
        name: "live-web".to_owned(),
        source_project: "trial".to_owned(),
        source_reference: store.build("trial", 1),
    };
    let copy = builds::copy(&mut store.0, &request, &mut store.1).unwrap();
    assert_eq!(copy, manifest("live-web", 1).reference());
    assert_eq!(builds::revision(store.0.state(), "live", &copy), "commit1");

    request.source_reference = NAME.to_owned();
    assert!(builds::copy(&mut store.0, &request, &mut store.1).is_err());
}

#[test]
fn a_build_needs_its_level_and_a_valid_project() {
    let refused = Store::at(PROJECT_BUILDS - 1).stage("live", 1).unwrap_err().to_string();
    assert!(refused.contains("needs feature level 6"), "{refused}");

    for project in ["", "a\nb", &"x".repeat(129)] {
        assert!(Store::at(NEWEST).stage(project, 1).is_err(), "{project}");
    }
}
