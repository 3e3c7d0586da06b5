//! A commit becomes at most one release, whatever happens to the leader.

mod builds;
mod forges;
mod previews;
mod roles;

use access::masked;
use types::SecretBytes;
use types::git::{AttemptState, GitSource, HELD_REFUSAL, Hold, Outcome};

use super::*;
use crate::git::{self, Heads, Job, Report, Run, Target};

const MINUTE: Duration = Duration::from_secs(60);

fn deployer() -> Principal {
    Principal::Confined(["shop".to_owned()].into())
}

fn heads(branches: &[(&str, char)]) -> Heads {
    branches
        .iter()
        .map(|(name, digit)| ((*name).to_owned(), digit.to_string().repeat(40)))
        .collect()
}

fn main_at(digit: char) -> Heads {
    heads(&[("main", digit)])
}

impl Shop {
    fn with_source() -> Self {
        let mut shop = Self::new();
        let request = pb::AddGitSourceRequest {
            stack: "shop".to_owned(),
            settings: Some(pb::GitSettings {
                url: "https://git.example.com/ops".to_owned(),
                branch: "main".to_owned(),
                preview_branches: vec!["feature/*".to_owned()],
                ..<_>::default()
            }),
            token: Some(pb::GitSecret { value: "token".to_owned() }),
            ..<_>::default()
        };
        shop.edit(&ADMIN, |draft, entropy| git::add(draft, &request, entropy)).unwrap();
        shop.allow_previews("pr.example.com");
        shop
    }

    fn allow_previews(&mut self, domain: &str) {
        let domain = Some(domain.to_owned());
        let request = pb::GrantPreviewsRequest { stack: "shop".into(), domain, ..<_>::default() };
        self.edit(&ADMIN, |draft, entropy| stack_copies::grant(draft, &request, entropy)).unwrap();
    }

    fn git_source(&self) -> GitSource {
        GitSource::clone(self.0.state.git_source("shop").unwrap())
    }

    fn attempt_state(&self) -> AttemptState {
        self.git_source().progress.attempt.unwrap().state
    }

    /// Does what a worker does before a job, also that of a new leader.
    fn check_repository(&mut self, heads: &Heads) -> Option<Job> {
        self.check_with_dates(heads, &git::CommitDates::new())
    }

    fn check_with_dates(&mut self, heads: &Heads, dates: &git::CommitDates) -> Option<Job> {
        let id = self.git_source().id;
        self.edit(&ADMIN, |draft, _| git::settle(draft, id)).unwrap();

        let seen = self.git_source();
        let found = Ok(heads.clone());
        let source = self.edit(&ADMIN, |draft, _| git::record_check(draft, &seen, &found));
        let mut source = source.unwrap();
        if git::commits_to_date(&self.0.state, &source, heads, self.0.now).is_some() {
            let record =
                self.edit(&ADMIN, |draft, _| git::record_branches(draft, &source, heads, dates));
            source = record.unwrap();
        }
        git::next_job(&self.0.state, &source, heads, self.0.now)
    }

    fn begin_job(&mut self, heads: &Heads) -> Run {
        let job = self.check_repository(heads).unwrap();
        let seen = self.git_source();
        self.edit(&ADMIN, |draft, entropy| git::begin(draft, &seen, &job, entropy)).unwrap()
    }

    fn end_job(&mut self, run: &Run, outcome: Outcome) {
        let report = Report { outcome, output: "output".to_owned() };
        self.edit(&ADMIN, |draft, _| git::finish(draft, run, &report)).unwrap();
    }

    fn start_from_git(&mut self, run: &Run, specs: &[ServiceSpec]) -> Result<pb::Release> {
        let principal = Principal::of(&self.0.state, Some(run.login), self.0.now)?;
        let request = pb::StartReleaseRequest { rendered: "digest".into(), ..self.request(specs) };
        let caller = Caller { name: "git:shop".to_owned(), principal: principal.clone() };
        self.edit(&principal, |draft, entropy| start(draft, &request, &caller, entropy))
    }

    fn deploy_commit(&mut self, digit: char, specs: &[ServiceSpec]) {
        let run = self.begin_job(&main_at(digit));
        self.start_from_git(&run, specs).unwrap();
        self.finish();
        self.end_job(&run, Outcome::Done("digest".to_owned()));
    }

    fn remove_web_by_hand(&mut self) {
        let id = self.service("web").unwrap().id.to_string();
        self.edit(&ADMIN, |draft, _| service::remove(draft, &id)).unwrap();
    }

    fn must_end(&self, run: &Run) -> bool {
        let source = self.git_source();
        git::is_overtaken(&self.0.state, &source, &run.job, &Heads::new(), self.0.now)
    }

    fn request_sync(&mut self, who: &Principal, accept: &str) -> Result<pb::GitSource> {
        let request = pb::SyncGitSourceRequest {
            stack: "shop".to_owned(),
            dry_run: false,
            accept: accept.to_owned(),
            ..<_>::default()
        };
        self.edit(who, |draft, _| git::sync(draft, &request, who))
    }
}

#[test]
fn a_new_leader_repeats_only_an_attempt_without_a_release() {
    let mut shop = Shop::with_source();
    let web = [spec("web", "web:1")];
    let lost = shop.begin_job(&main_at('a'));
    let repeated = shop.begin_job(&main_at('a'));
    assert!(shop.start_from_git(&lost, &web).is_err(), "its login is revoked");
    shop.end_job(&lost, Outcome::Failed("late".to_owned()));
    assert_eq!(shop.attempt_state(), AttemptState::Running);

    shop.start_from_git(&repeated, &web).unwrap();
    assert_eq!(shop.check_repository(&main_at('a')), None);
    shop.finish();
    assert_eq!(shop.check_repository(&main_at('a')), None);
    assert_eq!(shop.git_source().progress.deployed_commit, "a".repeat(40));
    assert_eq!(shop.history().len(), 1);
}

#[test]
fn a_release_that_a_lost_leader_starts_late_keeps_the_next_job_from_beginning() {
    let mut shop = Shop::with_source();
    let lost = shop.begin_job(&main_at('a'));
    let job = shop.check_repository(&main_at('a')).unwrap();
    let seen = shop.git_source();

    shop.start_from_git(&lost, &[spec("web", "web:1")]).unwrap();
    let begun = shop.edit(&ADMIN, |draft, entropy| git::begin(draft, &seen, &job, entropy));
    assert!(matches!(begun, Err(ControlError::Outdated(_))));
}

#[test]
fn an_unchanged_branch_writes_nothing_and_a_failed_project_stays_failed() {
    let mut shop = Shop::with_source();
    shop.deploy_commit('a', &[spec("web", "web:1")]);
    shop.deploy_commit('b', &[spec("web", "broken")]);
    // The first check without a job records the patterns for previews.
    assert_eq!(shop.check_repository(&main_at('b')), None);
    let before = shop.git_source();
    assert_eq!(shop.check_repository(&main_at('b')), None);
    assert_eq!(shop.git_source(), before);

    let unrelated = shop.begin_job(&main_at('c'));
    assert_eq!(unrelated.applied, "digest");
    shop.end_job(&unrelated, Outcome::Repeated);
    assert_eq!(shop.attempt_state(), AttemptState::Failed);
    assert_eq!(shop.git_source().progress.deployed_commit, "a".repeat(40));

    shop.request_sync(&deployer(), "").unwrap();
    assert_eq!(shop.begin_job(&main_at('c')).applied, "");
}

#[test]
fn a_loss_needs_the_acceptance_of_that_commit() {
    let mut shop = Shop::with_source();
    shop.deploy_commit('a', &[with_volume(spec("db", "db:1"), "data")]);
    let moved = [with_volume(spec("db", "db:1"), "other")];
    let hold = |shop: &mut Shop, digit| {
        let run = shop.begin_job(&main_at(digit));
        let refusal = shop.start_from_git(&run, &moved).unwrap_err().to_string();
        assert!(refusal.starts_with(HELD_REFUSAL), "{refusal}");
        shop.end_job(&run, Outcome::Held(Hold::Losses, refusal));
    };

    hold(&mut shop, 'b');
    assert!(shop.request_sync(&deployer(), "ccccccc").is_err());
    assert!(shop.request_sync(&Principal::VIEWER, "bbbbbbb").is_err());
    shop.request_sync(&deployer(), "bbbbbbb").unwrap();
    hold(&mut shop, 'c');
    assert_eq!(shop.history().len(), 1);

    shop.request_sync(&deployer(), "ccccccc").unwrap();
    shop.deploy_commit('c', &moved);
    assert_eq!(shop.attempt_state(), AttemptState::Deployed);
}

#[test]
fn a_commit_that_keeps_fewer_backups_is_held_and_its_acceptance_holds_the_earlier_ones() {
    use types::backup::label::{KEEP, TARGET};

    let mut shop = Shop::with_source();
    let name = "disk".to_owned();
    let target =
        pb::AddTargetRequest { name: name.clone(), location: "/b".into(), ..<_>::default() };
    let confirm = pb::UpdateTargetRequest { name, confirm: true, settings: None };
    let added = shop.edit(&ADMIN, |draft, entropy| {
        control::volume::backup::add_target(draft, &target, entropy)?;
        control::volume::backup::update_target(draft, &confirm)
    });
    added.unwrap();

    let keeping = |keep: &str| {
        let mut db = with_volume(spec("db", "db:1"), "data");
        let options = db.task.container_mut().unwrap().mounts[0].volume.get_or_insert_default();
        options.labels = [(TARGET.into(), "disk".into()), (KEEP.into(), keep.into())].into();
        [db]
    };
    let last_change =
        |shop: &Shop| volume_operations::SettingsChange::of(&shop.0.state, "shop_data");
    shop.deploy_commit('a', &keeping("last=100"));
    let first = last_change(&shop);

    let run = shop.begin_job(&main_at('b'));
    let refusal = shop.start_from_git(&run, &keeping("last=1")).unwrap_err().to_string();
    assert!(refusal.starts_with(HELD_REFUSAL) && refusal.contains("up to 99"), "{refusal}");
    shop.end_job(&run, Outcome::Held(Hold::Losses, refusal));
    assert_eq!(last_change(&shop), first);

    shop.request_sync(&deployer(), "bbbbbbb").unwrap();
    shop.deploy_commit('b', &keeping("last=1"));
    assert_ne!(last_change(&shop), first);
}

#[test]
fn a_job_compares_with_the_deployed_commit_until_a_person_accepts_the_difference() {
    let mut shop = Shop::with_source();
    shop.deploy_commit('a', &[spec("web", "web:1")]);
    let deployed = "a".repeat(40);

    for (digit, hold) in [('b', Hold::Unapplied), ('c', Hold::Variables), ('c', Hold::Unapplied)] {
        let run = shop.begin_job(&main_at(digit));
        assert_eq!(run.baseline, deployed);
        shop.end_job(&run, Outcome::Held(hold, String::new()));
        shop.request_sync(&deployer(), &digit.to_string().repeat(7)).unwrap();
    }

    assert_eq!(shop.begin_job(&main_at('c')).baseline, "");
}

#[test]
fn unapplied_changes_that_are_stored_as_a_hold_for_variables_can_be_accepted() {
    for (message, baseline) in [("unapplied changes: x", String::new()), ("x", "a".repeat(40))] {
        let mut shop = Shop::with_source();
        shop.deploy_commit('a', &[spec("web", "web:1")]);
        let run = shop.begin_job(&main_at('b'));
        shop.end_job(&run, Outcome::Held(Hold::Variables, message.to_owned()));

        shop.request_sync(&deployer(), "bbbbbbb").unwrap();

        assert_eq!(shop.begin_job(&main_at('b')).baseline, baseline);
    }
}

#[test]
fn a_deploy_by_hand_stops_a_job_that_is_under_way() {
    let mut shop = Shop::with_source();
    let run = shop.begin_job(&main_at('a'));
    shop.deploy_as_deployer(&[spec("web", "fix:1")]).unwrap();

    assert!(shop.start_from_git(&run, &[spec("web", "web:1")]).is_err());
    assert_eq!(shop.check_repository(&main_at('b')), None);
    assert_eq!(shop.image("web"), "fix:1");
}

#[test]
fn a_job_that_is_under_way_does_not_bring_back_a_stack_that_was_taken_down() {
    // The history of a removed stack is deleted a little later.
    for delay in [Duration::ZERO, MINUTE] {
        let mut shop = Shop::with_source();
        shop.deploy_commit('a', &[spec("web", "web:1")]);
        let run = shop.begin_job(&main_at('b'));
        shop.remove_web_by_hand();
        if !delay.is_zero() {
            shop.0.run(delay).unwrap();
        }
        assert!(shop.must_end(&run));

        let refusal = shop.start_from_git(&run, &[spec("web", "web:2")]).unwrap_err().to_string();
        assert!(refusal.contains("removed by hand"), "{refusal}");
        shop.end_job(&run, Outcome::Failed(refusal));
        assert_eq!(shop.git_source().progress.paused, "the stack was removed by hand");

        shop.edit(&deployer(), |draft, _| git::resume(draft, "shop", &deployer())).unwrap();
        shop.deploy_commit('b', &[spec("web", "web:2")]);
        assert_eq!(shop.image("web"), "web:2");
    }
}

#[test]
fn the_removal_of_one_service_of_two_stops_no_job() {
    let mut shop = Shop::with_source();
    shop.deploy_commit('a', &[spec("web", "web:1"), spec("worker", "web:1")]);
    let run = shop.begin_job(&main_at('b'));
    shop.remove_web_by_hand();

    assert!(!shop.must_end(&run));
    shop.start_from_git(&run, &[spec("web", "web:2")]).unwrap();
}

#[test]
fn only_the_removal_of_the_last_service_pauses_a_source_at_once() {
    let mut shop = Shop::with_source();
    shop.deploy_commit('a', &[spec("web", "web:1"), spec("worker", "web:1")]);

    for (name, is_paused) in [("web", false), ("worker", true)] {
        let id = shop.service(name).unwrap().id.to_string();
        shop.edit(&deployer(), |draft, _| git::remove_service(draft, &id)).unwrap();
        assert_eq!(!shop.git_source().progress.paused.is_empty(), is_paused, "{name}");
    }
}

#[test]
fn a_commit_that_waits_is_repeated_after_a_pause() {
    let mut shop = Shop::with_source();
    let run = shop.begin_job(&main_at('a'));
    shop.end_job(&run, Outcome::Waiting("no image".to_owned()));
    assert_eq!(shop.check_repository(&main_at('a')), None);

    let later = shop.0.now.plus(MINUTE);
    assert!(git::next_job(&shop.0.state, &shop.git_source(), &main_at('a'), later).is_some());
}

#[test]
fn a_long_interval_does_not_delay_what_waits() {
    let day = 24 * 60 * MINUTE;
    let interval = |shop: &Shop| {
        let mut source = shop.git_source();
        source.settings.interval = day;
        git::check_interval(&source)
    };

    for branches in [main_at('b'), heads(&[("main", 'a'), ("feature/x", 'b')])] {
        let mut shop = Shop::with_source();
        shop.deploy_commit('a', &[spec("web", "web:1")]);
        assert_eq!(interval(&shop), day);

        let run = shop.begin_job(&branches);
        shop.end_job(&run, Outcome::Waiting("no image".to_owned()));
        assert_eq!(interval(&shop), MINUTE);

        shop.edit(&ADMIN, |draft, _| git::pause(draft, "shop", &ADMIN)).unwrap();
        assert_eq!(interval(&shop), day);
    }
}

#[test]
fn a_preview_is_removed_with_its_branch_but_not_with_the_whole_repository() {
    let mut shop = Shop::with_source();
    shop.deploy_commit('a', &[spec("web", "web:1")]);
    let branches = heads(&[("main", 'a'), ("feature/x", 'b'), ("other", 'c')]);
    let preview = shop.begin_job(&branches);
    assert_eq!(preview.job.target, Target::Preview("feature/x".to_owned()));
    shop.end_job(&preview, Outcome::Done(String::new()));
    assert_eq!(shop.check_repository(&branches), None);
    assert_eq!(shop.check_repository(&Heads::new()), None);

    let removal = shop.begin_job(&main_at('a'));
    assert_eq!(removal.job.target, Target::Removal("feature/x".to_owned()));
    shop.end_job(&removal, Outcome::Done(String::new()));
    assert!(shop.git_source().progress.previews.is_empty());
}

#[test]
fn viewers_get_neither_keys_nor_output_and_a_token_stays_with_its_server() {
    let mut shop = Shop::with_source();
    shop.deploy_commit('a', &[spec("web", "web:1")]);
    for (who, output) in [(Principal::VIEWER, ""), (deployer(), "output")] {
        let visible = masked(&shop.0.state, &who);
        let source = visible.git_source("shop").unwrap();
        assert!(source.keys.token.is_empty() && source.progress.rendered.is_empty());
        assert_eq!(source.progress.attempt.as_ref().unwrap().output, output);
    }

    let settings = pb::GitSettings::from(&shop.git_source().settings);
    let request = pb::UpdateGitSourceRequest {
        stack: "shop".to_owned(),
        settings: Some(pb::GitSettings { url: "https://example.org/ops".to_owned(), ..settings }),
        ..<_>::default()
    };
    assert!(
        shop.edit(&deployer(), |draft, entropy| git::update(draft, &request, entropy)).is_err()
    );
    shop.edit(&ADMIN, |draft, entropy| git::update(draft, &request, entropy)).unwrap();
    assert_eq!(shop.git_source().keys.token, SecretBytes::default());
}

#[test]
fn an_outage_becomes_a_problem_after_a_quarter_of_an_hour() {
    let mut shop = Shop::with_source();
    let seen = shop.git_source();
    let found = Err("no route to host".to_owned());
    shop.edit(&ADMIN, |draft, _| git::record_check(draft, &seen, &found)).unwrap();

    for (minutes, is_reported) in [(14, false), (16, true)] {
        let now = shop.0.now.plus(minutes * MINUTE);
        let problems = monitoring::problems::list(&shop.0.state, &<_>::default(), now);
        assert_eq!(problems.iter().any(|problem| problem.kind == "git-unreachable"), is_reported);
    }
}

#[test]
fn a_preview_waits_a_day_for_its_image_but_the_stack_and_a_removal_keep_waiting() {
    let previewed = heads(&[("main", 'a'), ("feature/x", 'b')]);
    let waits_after_a_day = |shop: &mut Shop, heads: &Heads| {
        for _ in 0..2 {
            let run = shop.begin_job(heads);
            shop.end_job(&run, Outcome::Waiting("no image".to_owned()));
            shop.0.now = shop.0.now.plus(25 * 60 * MINUTE);
        }
        shop.check_repository(heads).is_some()
    };

    let mut shop = Shop::with_source();
    assert!(waits_after_a_day(&mut shop, &main_at('a')));

    shop.deploy_commit('a', &[spec("web", "web:1")]);
    assert!(!waits_after_a_day(&mut shop, &previewed));
    assert!(shop.check_repository(&heads(&[("main", 'a'), ("feature/x", 'c')])).is_some());
    assert!(waits_after_a_day(&mut shop, &main_at('a')));
}

#[test]
fn a_preview_gives_way_to_the_stack_and_to_its_branch() {
    let mut shop = Shop::with_source();
    shop.deploy_commit('a', &[spec("web", "web:1")]);
    let job = shop.begin_job(&heads(&[("main", 'a'), ("feature/x", 'b')])).job;
    let is_overtaken = |shop: &Shop, branches: &[(&str, char)]| {
        git::is_overtaken(&shop.0.state, &shop.git_source(), &job, &heads(branches), shop.0.now)
    };

    assert!(!is_overtaken(&shop, &[("main", 'a'), ("feature/x", 'b'), ("feature/y", 'c')]));
    assert!(is_overtaken(&shop, &[("main", 'c'), ("feature/x", 'b')]));
    assert!(is_overtaken(&shop, &[("main", 'a'), ("feature/x", 'c')]));
    assert!(is_overtaken(&shop, &[("main", 'a')]));

    shop.request_sync(&deployer(), "").unwrap();
    assert!(is_overtaken(&shop, &[("main", 'a'), ("feature/x", 'b')]));
}

#[test]
fn only_a_few_sources_are_active_and_the_one_with_the_last_commit_is_among_them() {
    let mut shop = Shop::with_source();
    for number in 0..20 {
        let request = pb::AddGitSourceRequest {
            stack: format!("idle{number}"),
            settings: Some((&shop.git_source().settings).into()),
            ..<_>::default()
        };
        shop.edit(&ADMIN, |draft, entropy| git::add(draft, &request, entropy)).unwrap();
    }
    shop.deploy_commit('a', &[spec("web", "web:1")]);

    let state = &shop.0.state;
    let active = state.git_sources().iter().filter(|source| git::is_active(state, source.id));
    assert_eq!(active.count(), git::ACTIVE_SOURCES);
    assert!(git::is_active(state, shop.git_source().id));
}
