//! Which branches get previews, and when one is tried again.

use access::variables::{self, Author};
use types::copies::{PARENT_LABEL, preview_stack};

use super::*;

const DAY: Duration = Duration::from_secs(24 * 3_600);

/// Returns a service of a preview.
fn web_of(stack: &str) -> ServiceSpec {
    let mut web = spec("web", "web:1");
    web.annotations.name = format!("{stack}_web");
    web.annotations.labels.insert(STACK_LABEL.to_owned(), stack.to_owned());
    web.task.container_mut().unwrap().labels.insert(PARENT_LABEL.into(), "shop".into());
    web
}

/// A repository, and the cluster that follows it.
struct Team {
    shop: Shop,
    heads: Heads,
    dates: git::CommitDates,
}

impl Team {
    fn new() -> Self {
        let mut shop = Shop::with_source();
        shop.deploy_commit('a', &[spec("web", "web:1")]);
        Self { shop, heads: main_at('a'), dates: git::CommitDates::new() }
    }

    /// Has the branches `feature/1` and so on from before the pattern. The first is the oldest.
    fn with_old_branches(count: u32) -> Self {
        let mut team = Self::new();
        for number in 1..=count {
            team.push_dated(&number.to_string(), MINUTE * (count + 1 - number));
        }
        team.work();
        team
    }

    fn push(&mut self, name: &str) -> String {
        self.shop.0.now = self.shop.0.now.plus(SECOND);
        self.push_dated(name, Duration::ZERO)
    }

    fn push_dated(&mut self, name: &str, age: Duration) -> String {
        let commit = format!("{:040x}", self.dates.len());
        self.dates.insert(commit.clone(), self.shop.0.now.minus(age));
        self.heads.insert(format!("feature/{name}"), commit.clone());
        commit
    }

    fn next_job(&mut self) -> Option<Job> {
        self.shop.check_with_dates(&self.heads, &self.dates)
    }

    fn begin(&mut self) -> Run {
        let job = self.next_job().unwrap();
        let seen = self.shop.git_source();
        self.shop.edit(&ADMIN, |draft, entropy| git::begin(draft, &seen, &job, entropy)).unwrap()
    }

    /// Runs all jobs that are due. Returns the branches that were deployed, and those that were
    /// removed with a minus.
    fn work(&mut self) -> Vec<String> {
        let mut done = Vec::new();
        while self.next_job().is_some() {
            let run = self.begin();
            match &run.job.target {
                Target::Preview(branch) => {
                    self.open(branch, "git:shop");
                    done.push(branch.replace("feature/", ""));
                }
                Target::Removal(branch) => {
                    self.take_down(branch);
                    done.push(branch.replace("feature/", "-"));
                }
                Target::Stack | Target::DryRun => {}
            }
            self.shop.end_job(&run, Outcome::Done(String::new()));
            assert!(done.len() < 50, "{done:?}");
        }
        done
    }

    fn open(&mut self, name: &str, user: &str) {
        let request =
            pb::OpenPreviewRequest { stack: "shop".into(), name: name.into(), ..<_>::default() };
        let opened = self.shop.edit(&ADMIN, |draft, entropy| {
            stack_copies::open_preview(draft, &request, (&ADMIN, user), entropy)
        });
        opened.unwrap();
    }

    fn start_service(&mut self, branch: &str) {
        let web = web_of(&preview_stack(branch, "shop"));
        let now = self.shop.0.now;
        self.shop.edit(&ADMIN, |draft, entropy| service::create(draft, web, now, entropy)).unwrap();
    }

    /// Removes a preview as the control API does, and lets the removal end.
    fn take_down(&mut self, name: &str) {
        let request = pb::RemovePreviewRequest { stack: "shop".into(), name: name.into() };
        let removed = self.shop.edit(&ADMIN, |draft, _| {
            stack_copies::remove_preview(draft, &request, &ADMIN)?;
            git::dismiss(draft, "shop", name)
        });
        removed.unwrap();
        self.wait(5 * SECOND);
    }

    fn wait(&mut self, time: Duration) {
        for step in [time, 5 * SECOND] {
            self.shop.0.now = self.shop.0.now.plus(step);
            self.shop.edit(&ADMIN, |draft, entropy| stack_copies::advance(draft, entropy)).unwrap();
        }
    }

    /// Returns what a viewer is told about a branch.
    fn status(&self, name: &str) -> String {
        let source = git::list(&masked(&self.shop.0.state, &Principal::VIEWER), "shop").remove(0);
        let mut branches = source.branches.into_iter();
        let found = branches.find(|status| status.branch == format!("feature/{name}"));
        found.map(|status| status.status).unwrap_or_default()
    }

    fn set_variable(&mut self, project: &str) {
        self.shop.0.now = self.shop.0.now.plus(SECOND);
        let value = self.shop.0.now.to_string();
        let set = vec![pb::VariableAssignment { name: "A".into(), value }];
        let request = pb::ChangeVariablesRequest { project: project.into(), set, ..<_>::default() };
        let author = Author { name: "root".into(), principal: ADMIN };
        let changed = self
            .shop
            .edit(&ADMIN, |draft, entropy| variables::change(draft, &request, &author, entropy));
        changed.unwrap();
    }

    fn request(&mut self, name: &str, accept: &str) -> Result<pb::GitSource> {
        let request = pb::SyncGitSourceRequest {
            pull: false,
            stack: "shop".to_owned(),
            preview: format!("feature/{name}"),
            accept: accept.to_owned(),
            dry_run: false,
        };
        self.shop.edit(&deployer(), |draft, _| git::sync(draft, &request, &deployer()))
    }
}

#[test]
fn a_branch_that_is_older_than_the_expiry_gets_no_preview_unless_it_is_requested() {
    let mut team = Team::new();
    team.push_dated("old", 8 * DAY);
    team.push_dated("young", 6 * DAY);
    assert_eq!(team.work(), ["young"]);
    assert_eq!(team.status("old"), "too-old");

    // A preview that runs follows its branch to any commit.
    team.push_dated("young", 30 * DAY);
    assert_eq!(team.work(), ["young"]);

    team.request("old", "").unwrap();
    assert_eq!(team.work(), ["old"]);
}

#[test]
fn a_push_displaces_only_a_branch_that_has_not_moved_since_the_pattern_was_set() {
    let mut team = Team::with_old_branches(7);
    assert_eq!([team.status("2"), team.status("3")], ["queued", "deployed"]);

    team.push("3");
    team.push("new");
    assert_eq!(team.work(), ["-4", "new", "3"]);
    assert_eq!(team.status("4"), "queued");

    for name in ["a", "b", "c"] {
        team.push(name);
        assert_eq!(team.work().len(), 2);
    }
    for name in ["late", "latest"] {
        team.push(name);
        assert!(team.work().is_empty());
        assert_eq!(team.status(name), "queued");
    }

    team.heads.remove("feature/a");
    assert_eq!(team.work(), ["-a", "latest"]);
    team.take_down("feature/b");
    assert_eq!(team.work(), ["late"]);
    assert_eq!(team.status("b"), "removed");
    team.take_down("feature/c");
    assert_eq!(team.work(), ["7"]);
}

#[test]
fn the_status_gives_each_place_to_one_branch() {
    let mut team = Team::new();
    let names = ["1", "2", "3", "4", "5", "6", "7"];
    for (name, minutes) in names.into_iter().zip((1..=7).rev()) {
        team.push_dated(name, MINUTE * minutes);
    }
    team.next_job().unwrap();
    let statuses = names.map(|name| team.status(name));
    assert_eq!(statuses[..2], ["queued"; 2]);
    assert_eq!(statuses[2..], ["starting"; 5]);

    // Six pushes can displace only the five branches that were never pushed.
    team.work();
    let names = ["a", "b", "c", "d", "e", "f"];
    for name in names {
        team.push(name);
        team.next_job().unwrap();
    }
    let statuses = names.map(|name| team.status(name));
    assert_eq!(statuses[0], "queued");
    assert_eq!(statuses[1..], ["starting"; 5]);
}

#[test]
fn the_previews_of_people_take_places_and_are_never_displaced() {
    let mut team = Team::new();
    for name in ["1", "2", "3", "4", "feature/by-hand"] {
        team.open(name, "ann");
    }
    team.push_dated("by-hand", MINUTE);
    assert_eq!(team.work(), ["by-hand"]);

    team.push("new");
    assert!(team.work().is_empty());
    assert_eq!(team.status("new"), "queued");
}

#[test]
fn a_new_pattern_takes_no_branch_for_pushed() {
    let mut team = Team::with_old_branches(5);
    team.heads.insert("fix/1".to_owned(), "f".repeat(40));
    let mut settings = pb::GitSettings::from(&team.shop.git_source().settings);
    settings.preview_branches.push("fix/*".to_owned());
    let request = pb::UpdateGitSourceRequest {
        stack: "shop".into(),
        settings: Some(settings),
        ..<_>::default()
    };
    team.shop.edit(&ADMIN, |draft, entropy| git::update(draft, &request, entropy)).unwrap();

    assert!(team.work().is_empty());
}

#[test]
fn expired_and_failed_previews_hold_no_place_and_return_with_a_push() {
    let mut team = Team::with_old_branches(5);
    team.wait(8 * DAY);
    assert!(team.work().is_empty());
    assert_eq!(team.status("1"), "removed");

    for number in 0..30 {
        team.push(&format!("broken-{number}"));
        let run = team.begin();
        team.shop.end_job(&run, Outcome::Failed("typo".to_owned()));
    }
    team.push("1");
    assert_eq!(team.work(), ["1"]);

    let previews = team.shop.git_source().progress.previews;
    assert_eq!(previews.values().filter(|attempt| !attempt.output.is_empty()).count(), 21);
}

#[test]
fn many_branches_are_counted_without_writes_and_none_passes_for_pushed() {
    let mut team = Team::with_old_branches(300);
    let before = team.shop.git_source();
    assert_eq!((before.progress.queue.branches.len(), before.progress.queue.left_out), (100, 200));
    assert!(team.work().is_empty());
    assert_eq!(team.shop.git_source(), before);

    // A new leader may get no dates.
    assert_eq!(team.shop.check_repository(&team.heads), None);
    assert_eq!(team.shop.git_source(), before);

    // Branches that were left out move up.
    (210..290).for_each(|number| _ = team.heads.remove(&format!("feature/{number}")));
    assert!(team.work().is_empty());

    team.push("1");
    assert_eq!(team.work(), ["-296", "1"]);
}

#[test]
fn branches_wait_for_the_grant_without_a_job() {
    let mut team = Team::new();
    team.shop.allow_previews("");
    team.push("x");
    assert!(team.work().is_empty());
    assert_eq!(team.status("x"), "queued");

    team.shop.allow_previews("pr.example.com");
    assert_eq!(team.work(), ["x"]);
}

#[test]
fn a_repaired_cause_is_tried_again_once() {
    let unborn = format!("previews:shop:{}", preview_stack("feature/x", "shop"));
    let repairs: [&dyn Fn(&mut Team); 4] = [
        &|team| team.set_variable("previews:shop"),
        &|team| team.set_variable(&unborn),
        &|team| team.shop.allow_previews("other.example.com"),
        &|team| _ = team.request("x", "").unwrap(),
    ];

    let held = Outcome::Held(Hold::Variables, String::new());
    for outcome in [held, Outcome::Failed(String::new())] {
        let mut team = Team::new();
        team.push("x");
        for repair in repairs {
            let run = team.begin();
            team.shop.end_job(&run, outcome.clone());
            assert_eq!(team.next_job(), None);

            let inputs =
                |team: &Team| git::preview_inputs(&team.shop.0.state, &team.shop.git_source());
            let before = inputs(&team);
            repair(&mut team);
            assert_ne!(inputs(&team), before, "the worker must wake");
        }

        let run = team.begin();
        team.shop.end_job(&run, outcome.clone());
        team.shop.request_sync(&deployer(), "").unwrap();
        assert_eq!(team.work(), ["x"]);
    }
}

#[test]
fn a_running_preview_is_deployed_again_only_for_the_variables_that_it_gets() {
    let mut team = Team::with_old_branches(1);
    team.set_variable("shop");
    team.shop.request_sync(&deployer(), "").unwrap();
    assert!(team.work().is_empty());

    for project in ["previews:shop", &preview_stack("feature/1", "shop")] {
        team.set_variable(project);
        assert_eq!(team.work(), ["1"]);
    }
}

#[test]
fn a_job_for_a_preview_reaches_only_previews_and_only_a_new_one_is_held_for_variables() {
    let mut team = Team::new();
    team.push("x");
    let run = team.begin();
    let principal = Principal::of(&team.shop.0.state, Some(run.login), team.shop.0.now).unwrap();
    assert_eq!(principal, Principal::Previews(["shop".to_owned()].into()));
    assert!(team.shop.start_from_git(&run, &[spec("web", "web:2")]).is_err());
    assert!(run.holds_lacking);

    team.open("feature/x", "git:shop");
    team.start_service("feature/x");
    team.shop.end_job(&run, Outcome::Done(String::new()));
    team.push("x");
    assert!(!team.begin().holds_lacking);
}

#[test]
fn a_preview_is_compared_with_the_commit_that_it_runs() {
    let mut team = Team::new();
    let deployed = team.push("x");
    team.work();

    for _ in 0..2 {
        team.push("x");
        let run = team.begin();
        assert_eq!(run.baseline, deployed);
        team.shop.end_job(&run, Outcome::Failed(String::new()));
    }

    team.wait(8 * DAY);
    team.push("x");
    assert_eq!(team.begin().baseline, "a".repeat(40));
}

#[test]
fn the_hold_of_a_preview_is_accepted_apart_from_that_of_its_stack() {
    let mut team = Team::new();
    let commit = team.push("x");
    let run = team.begin();
    team.shop.end_job(&run, Outcome::Held(Hold::Variables, String::new()));
    assert!(team.shop.request_sync(&deployer(), &commit).is_err());
    assert!(team.request("x", "fffffff").is_err() && team.request("y", &commit).is_err());

    team.request("x", &commit).unwrap();
    let run = team.begin();
    assert_eq!((run.holds_lacking, run.baseline.len()), (false, 40));
    team.shop.end_job(&run, Outcome::Held(Hold::Unapplied, String::new()));

    team.request("x", &commit).unwrap();
    let run = team.begin();
    assert_eq!(run.baseline, "");
    team.shop.end_job(&run, Outcome::Held(Hold::Files, String::new()));
    assert!(team.request("x", &commit).is_err());
    assert_eq!(team.shop.git_source().progress.attempt.unwrap().accepted, None);

    team.push("x");
    assert!(team.begin().holds_lacking);
}

#[test]
fn previews_that_are_stored_without_a_queue_keep_their_places() {
    let mut team = Team::new();
    for name in ["1", "2", "3", "4", "5"] {
        team.push(name);
    }
    assert_eq!(team.work().len(), 5);

    let mut source = types::git::GitSource::clone(&team.shop.git_source());
    source.progress.queue = <_>::default();
    team.shop.0.update(source).unwrap();

    assert!(team.work().is_empty());
    team.push("6");
    assert!(team.work().is_empty());

    team.take_down("feature/1");
    assert_eq!(team.work(), ["6"]);
}

#[test]
fn a_release_does_not_lift_the_limits_of_a_credential_for_previews() {
    let mut team = Team::new();
    team.open("7", "ann");
    let mut record = types::access::Stack::clone(team.shop.0.state.stack("7-shop").unwrap());
    if let Some(types::copies::StackCopy::Preview(preview)) = &mut record.copy {
        preview.has_data = true;
    }
    team.shop.0.update(record).unwrap();

    let request = team.shop.request(&[web_of("7-shop")]);
    let request = pb::StartReleaseRequest { stack: "7-shop".into(), after: 0, ..request };
    let pipeline = Principal::Previews(["shop".to_owned()].into());
    let refusal = team.shop.send(&pipeline, &request).unwrap_err().to_string();
    assert!(refusal.contains("--preview-outbound"), "{refusal}");
    team.shop.send(&deployer(), &request).unwrap();
}
