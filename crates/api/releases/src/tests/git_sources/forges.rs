//! What the forge is told, and who may read about commits.

use types::git::{CommitSummary, StatusState};

use super::*;
use crate::git::statuses::{self, Delivery};

fn gitea(token: &str) -> pb::GitForgeChange {
    pb::GitForgeChange { kind: "gitea".into(), url: String::new(), token: token.into() }
}

impl Shop {
    fn with_forge() -> Self {
        let mut shop = Self::with_source();
        shop.move_to("https://git.example.com/acme/ops", Some(gitea("telltale"))).unwrap();
        shop
    }

    fn move_to(&mut self, url: &str, forge: Option<pb::GitForgeChange>) -> Result<pb::GitSource> {
        let settings = pb::GitSettings::from(&self.git_source().settings);
        let request = pb::UpdateGitSourceRequest {
            stack: "shop".to_owned(),
            settings: Some(pb::GitSettings { url: url.to_owned(), ..settings }),
            forge,
            ..pb::UpdateGitSourceRequest::default()
        };
        self.edit(&ADMIN, |draft, entropy| git::update(draft, &request, entropy))
    }

    /// Returns the first digit and the state of each status that is due, the newest first.
    fn due(&self) -> Vec<String> {
        let posts = statuses::due(&self.0.state, &self.git_source());
        let describe = |post: &statuses::Post| {
            format!("{:.1} {}", post.status.commit, post.status.state.name())
        };
        posts.iter().map(describe).collect()
    }

    fn record_delivery(&mut self, delivery: &Delivery) {
        let seen = self.git_source();
        self.edit(&ADMIN, |draft, _| statuses::record(draft, &seen, delivery)).unwrap();
    }

    /// Posts all statuses that are due, and returns them.
    fn post(&mut self) -> Vec<String> {
        let due = self.due();
        let accepted = self.git_source().progress.statuses.due;
        self.record_delivery(&Delivery { accepted, ..Delivery::default() });
        due
    }

    fn has_status_problem(&self, after: Duration) -> bool {
        let now = self.0.now.plus(after);
        let problems = monitoring::problems::list(&self.0.state, &Default::default(), now);
        problems.iter().any(|problem| problem.kind == "git-statuses")
    }
}

#[test]
fn an_attempt_is_pending_once_however_often_it_is_repeated() {
    let mut shop = Shop::with_forge();
    let lost = shop.begin_job(&main_at('a'));
    assert_eq!(shop.post(), ["a pending"]);

    shop.end_job(&lost, Outcome::Waiting("no image".to_owned()));
    shop.0.now = shop.0.now.plus(MINUTE);
    let run = shop.begin_job(&main_at('a'));
    shop.start_from_git(&run, &[spec("web", "web:1")]).unwrap();
    assert!(shop.post().is_empty());

    shop.finish();
    shop.end_job(&run, Outcome::Done("digest".to_owned()));
    assert_eq!(shop.post(), ["a deployed"]);
    assert_eq!(shop.check_repository(&main_at('a')), None);
    assert!(shop.post().is_empty());
}

#[test]
fn a_forge_that_was_down_learns_the_outcome_of_every_commit() {
    let mut shop = Shop::with_forge();
    shop.deploy_commit('a', &[spec("web", "web:1")]);
    for (digit, outcome) in [
        ('b', Outcome::Waiting("no image".to_owned())),
        ('c', Outcome::Failed("telltale".to_owned())),
        ('d', Outcome::Held(Hold::Variables, "telltale".to_owned())),
    ] {
        let run = shop.begin_job(&main_at(digit));
        shop.end_job(&run, outcome);
    }

    assert_eq!(shop.due(), ["d held", "c failed", "b superseded", "a deployed"]);
    let posts = format!("{:?}", statuses::due(&shop.0.state, &shop.git_source()));
    assert!(!posts.contains("telltale") && !posts.contains("output"), "{posts}");
}

#[test]
fn the_queue_of_statuses_is_bounded() {
    let mut shop = Shop::with_forge();
    for number in 0..70 {
        let heads = Heads::from([("main".to_owned(), format!("{number:040}"))]);
        let run = shop.begin_job(&heads);
        shop.end_job(&run, Outcome::Failed(String::new()));
    }
    let due = shop.git_source().progress.statuses.due;
    assert_eq!((due.len(), due[63].commit.parse()), (64, Ok(69)));
}

#[test]
fn an_answer_about_a_pending_status_neither_loses_the_outcome_nor_restarts_a_job() {
    let mut shop = Shop::with_forge();
    let run = shop.begin_job(&main_at('a'));
    let accepted = shop.git_source().progress.statuses.due;
    shop.end_job(&run, Outcome::Failed(String::new()));
    shop.record_delivery(&Delivery { accepted, ..Delivery::default() });

    let job = shop.check_repository(&main_at('b')).unwrap();
    let seen = shop.git_source();
    assert_eq!(shop.post(), ["a failed"]);
    shop.edit(&ADMIN, |draft, entropy| git::begin(draft, &seen, &job, entropy)).unwrap();
    assert_eq!(shop.due(), ["b pending"]);
}

#[test]
fn a_refused_status_is_kept_and_reported_until_the_forge_accepts_another() {
    let mut shop = Shop::with_forge();
    shop.deploy_commit('a', &[spec("web", "web:1")]);
    let refused = shop.git_source().progress.statuses.due;
    let mut delivery = Delivery { refused, error: Some("404".to_owned()), accepted: Vec::new() };
    shop.record_delivery(&delivery);
    assert_eq!(shop.due(), ["a deployed"]);
    assert!(!shop.has_status_problem(14 * MINUTE) && shop.has_status_problem(16 * MINUTE));

    shop.begin_job(&main_at('b'));
    delivery.accepted = shop.git_source().progress.statuses.due.split_off(1);
    shop.record_delivery(&delivery);
    assert!(shop.due().is_empty() && !shop.has_status_problem(16 * MINUTE));
}

#[test]
fn a_status_links_to_the_shortest_route_that_serves_a_site() {
    let mut shop = Shop::with_forge();
    let mut web = spec("web", "web:1");
    for (name, route) in [
        ("a", "admin.shop.test:80"),
        ("b", "shop.test:80"),
        ("c", "s.test,redirect=shop.test"),
        ("d", "*.s.test:80"),
        ("e", "s.test/api:80"),
    ] {
        web.options.routes.insert(name.to_owned(), route.parse().unwrap());
    }
    shop.begin_job(&main_at('a'));
    shop.edit(&ADMIN, |draft, entropy| {
        let now = draft.state().time();
        service::create(draft, web.clone(), now, entropy).map(drop)
    })
    .unwrap();

    let post = statuses::due(&shop.0.state, &shop.git_source()).remove(0);
    assert_eq!((&*post.context, post.link.as_deref()), ("swarmd/shop", Some("https://shop.test")));
    assert_eq!(post.status.state, StatusState::Pending);
}

#[test]
fn the_token_for_statuses_is_hidden_and_stays_with_its_host() {
    let mut shop = Shop::with_forge();
    for who in [Principal::VIEWER, deployer()] {
        let visible = masked(&shop.0.state, &who);
        let forge = visible.git_source("shop").unwrap().keys.forge.clone();
        assert!(forge.unwrap().token.is_empty());
    }
    let url = "git@git.example.com:acme/ops.git";
    let elsewhere = pb::GitForgeChange { url: "https://example.org".into(), ..gitea("word") };
    for refused in [elsewhere, gitea(""), gitea("word\r\nHeader: value")] {
        assert!(matches!(shop.move_to(url, Some(refused)), Err(ControlError::Argument(_))));
    }

    assert!(shop.move_to(url, None).unwrap().forge.is_some());
    shop.begin_job(&main_at('a'));
    let moved = shop.move_to("git@example.org:acme/ops.git", None).unwrap();
    assert!(moved.forge.is_none() && moved.warnings[0].contains("no statuses"));
    assert!(shop.due().is_empty());
}

#[test]
fn a_restored_cluster_posts_no_old_status_and_a_drill_posts_none_at_all() {
    let mut shop = Shop::with_forge();
    shop.begin_job(&main_at('a'));
    let state = &shop.0.state;
    let manager = types::Node::clone(state.nodes().iter().next().unwrap());
    let drill = (types::ClusterId::MAX, state.cluster().unwrap().root_ca.clone());

    for drill in [None, Some(drill)] {
        let is_real = drill.is_none();
        let restored = control::recovery::restored(state, manager.clone(), drill, shop.0.now);
        let source = restored.unwrap().git_source("shop").unwrap().clone();
        assert!(source.progress.statuses.due.is_empty());
        assert_eq!(source.keys.forge.is_some(), is_real);
    }
}

/// Deploys a commit as a job does that has read its summary. Returns what `who` can read of the
/// attempt's subject, and of the release's.
fn visible_subjects(mut shop: Shop, who: &Principal) -> [String; 2] {
    let summary = CommitSummary::new("Fix it", "Ann");
    let run = shop.begin_job(&main_at('a'));
    shop.edit(&ADMIN, |draft, _| git::describe_commit(draft, &run, &summary)).unwrap();

    let commit = pb::CommitSummary::of(&summary);
    let request = pb::StartReleaseRequest { commit, ..shop.request(&[spec("web", "web:1")]) };
    let caller = Caller { name: "git:shop".to_owned(), principal: deployer() };
    shop.edit(&deployer(), |draft, entropy| start(draft, &request, &caller, entropy)).unwrap();

    let visible = masked(&shop.0.state, who);
    let attempt = visible.git_source("shop").unwrap().progress.attempt.clone().unwrap();
    [attempt.summary.subject, visible.releases_of("shop")[0].commit.subject.clone()]
}

#[test]
fn only_the_deployers_of_a_stack_read_the_subjects_of_its_commits() {
    assert_eq!(visible_subjects(Shop::with_source(), &deployer()), ["Fix it"; 2]);
    assert_eq!(visible_subjects(Shop::with_source(), &Principal::VIEWER), [""; 2]);
}
