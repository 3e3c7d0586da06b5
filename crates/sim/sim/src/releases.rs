//! The releases of one stack: a database, its migration, a web server and a worker.

use access::Principal;
use cluster_state::{Diff, Draft, State};
use control::ControlError;
use invariants::{Verdict, Violation};
use releases::Caller;
use types::container::{Mount, MountKind};
use types::naming::STACK_LABEL;
use types::options::{Dependency, DependencyCondition};
use types::release::{MemberState, Release, ReleaseState};
use types::service::{FailureAction, UpdateState};
use types::task::{RestartCondition, RestartPolicy};
use types::{Annotations, ServiceMode, ServiceSpec};
use wire::swarm::v1 as pb;

use crate::script::edits::Edited;
use crate::script::params::SEC;
use crate::script::rng::Rng;
use crate::script::schedule::{Act, Step};
use crate::world::World;

const STACK: &str = "shop";

/// The number of kinds of deploy. The `how` of a step selects one.
const VARIANTS: u64 = 6;

/// The share of deploys that accept every harm, in ten thousand.
const ACCEPTING_DEPLOYS: u64 = 7_500;

/// The time for a migration, an update and its rollback to reach their deadlines one after another.
const RELEASE_TIMEOUT: u64 = 4 * 3_700 * SEC;

fn spec(name: &str, image: &str, version: u64) -> ServiceSpec {
    let mut spec = ServiceSpec {
        annotations: Annotations {
            labels: [(STACK_LABEL.to_owned(), STACK.to_owned())].into(),
            ..Annotations::named(format!("{STACK}_{name}"))
        },
        ..ServiceSpec::default()
    };
    if let Some(container) = spec.task.container_mut() {
        container.image = image.to_owned();
        container.env = vec![format!("VERSION={version}")];
    }
    spec
}

fn needs(name: &str, condition: DependencyCondition) -> Vec<Dependency> {
    let service = format!("{STACK}_{name}");
    vec![Dependency { service, condition }]
}

/// Returns the specs of a deploy. Variants 0 and 1 work, and 2 also upgrades the database. In 3 the
/// web server crashes, 4 is like 2 but the web server's image is missing, and 5 adds a service that
/// crashes.
fn specs(variant: u64, version: u64) -> Vec<ServiceSpec> {
    let db_image = match variant {
        2 | 4 => format!("stable:{version}"),
        _ => "stable".to_owned(),
    };
    let mut db = spec("db", &db_image, 0);
    let mounts = db.task.container_mut().map(|c| &mut c.mounts);
    mounts.into_iter().for_each(|mounts| {
        mounts.push(Mount {
            kind: MountKind::Volume,
            source: format!("{STACK}_data"),
            target: "/data".to_owned(),
            ..Mount::default()
        });
    });
    let mut migrate = spec("migrate", "stable", version);
    migrate.mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    migrate.task.restart =
        Some(RestartPolicy { condition: RestartCondition::None, ..RestartPolicy::default() });
    migrate.options.depends_on = needs("db", DependencyCondition::Healthy);
    let web_image = match variant {
        3 => "crash",
        4 => "missing",
        _ => "stable",
    };
    let mut web = spec("web", web_image, version);
    web.mode = ServiceMode::Replicated { replicas: 2 };
    web.options.depends_on = needs("migrate", DependencyCondition::Completed);
    let mut worker = spec("worker", "stable", version);
    if let Some(container) = worker.task.container_mut() {
        container.env.push(format!("TOKEN={variant}"));
    }
    let mut all = vec![db, migrate, web, worker];
    all.extend((variant == 5).then(|| spec("extra", "crash", version)));
    all
}

fn caller() -> Caller {
    Caller { name: "operator".to_owned(), principal: Principal::Unrestricted }
}

fn deploy(draft: &mut Draft, step: &Step, rng: &mut Rng) -> Edited {
    let to_release =
        |spec: &ServiceSpec| pb::ServiceToRelease { spec: Some(spec.into()), keeps_failure: false };
    let specs = specs(step.how % VARIANTS, step.at);
    let newest = draft.state().releases_of(STACK).first().map(|r| r.number);
    let request = pb::StartReleaseRequest {
        stack: STACK.to_owned(),
        after: newest.unwrap_or(0),
        services: specs.iter().map(to_release).collect(),
        remove: vec![format!("{STACK}_extra")],
        accepts_harms: rng.clone().chance(ACCEPTING_DEPLOYS),
        policy: Some(pb::ReleasePolicy {
            rolls_back: true,
            waits_for_health: true,
            crash_loop_grace_secs: 0,
        }),
        ..<_>::default()
    };
    releases::start(draft, &request, &caller(), rng).map(drop)
}

/// Rolls back as a user on a terminal does, who accepts only the harms of the preview.
fn roll_back(draft: &mut Draft, with_data: bool, rng: &mut Rng, verdict: &mut Verdict) -> Edited {
    let mut request =
        pb::RollbackReleaseRequest { stack: STACK.to_owned(), with_data, ..<_>::default() };
    let trial = |dry_run| {
        let request = pb::RollbackReleaseRequest { dry_run, ..request.clone() };
        let mut draft = Draft::new(draft.state(), draft.state().time());
        releases::roll_back(&mut draft, &request, &caller(), &mut rng.clone())
    };
    let preview = trial(true)?;
    let needs_consent = matches!(trial(false), Err(ControlError::Harmful(_)));
    let shows_harms = !preview.harms.is_empty();

    request.accepted_harms = preview.harms;
    request.previewed_checksum = preview.checksum;
    let result = releases::roll_back(draft, &request, &caller(), rng).map(drop);
    if needs_consent != shows_harms || result.is_err() {
        *verdict = Err(Violation::new("D7", "a rollback is not the one that its preview shows"));
    }
    result
}

/// Returns whether a release is under way that must end. An update with the failure action
/// `continue` has no deadline, and neither has the release that waits for it.
fn must_end(state: &State) -> bool {
    let has_no_deadline = |name: &str| {
        state.services().by_name(name).any(|service| {
            let policy = match service.update_status.as_ref().map(|status| status.state) {
                Some(UpdateState::Updating) => service.spec.update,
                Some(UpdateState::RollbackStarted) => service.spec.rollback,
                _ => None,
            };
            policy.is_some_and(|policy| policy.failure_action == FailureAction::Continue)
        })
    };

    // Only the node knows whether it has replaced the data, so the rollback waits for its return.
    let awaits_lost_node = |release: &Release| {
        state
            .snapshot_restores(release.id)
            .any(|restore| restore.holds_volume() && state.is_node_lost(restore.node))
    };
    let mut active = state.releases().iter().filter(|r| r.is_active() && !awaits_lost_node(r));
    active.any(|release| !release.members.iter().any(|m| has_no_deadline(&m.name)))
}

impl World {
    /// Deploys the stack, or rolls it back.
    pub(crate) fn release(&mut self, at: usize, step: &Step) {
        let mut rng = Rng::new(step.at);
        let mut verdict = Ok(());
        self.edit(at, |draft| match step.act {
            Act::Deploy => deploy(draft, step, &mut rng),
            act => roll_back(draft, act == Act::RollBackData, &mut rng, &mut verdict),
        });
        self.record_verdict(verdict);
    }

    /// D4: every release ends.
    pub(crate) fn await_releases(&mut self) -> Verdict {
        let end = self.now + RELEASE_TIMEOUT;
        while must_end(self.oracle.state()) {
            if self.now >= end {
                return Err(Violation::new("D4", "a release does not end"));
            }
            self.run_until(self.now + 30 * SEC)?;
        }
        Ok(())
    }

    pub(crate) fn mark_release(&mut self, diff: &Diff<Release>) {
        let (Some(old), Some(new)) = (&diff.old, &diff.new) else {
            return;
        };
        if old.state == new.state {
            return;
        }
        self.mark(match new.state {
            ReleaseState::Deploying | ReleaseState::RollingBack => "a release is being undone",
            ReleaseState::Deployed => "a release is deployed",
            ReleaseState::Failed => "a release stays failed",
            ReleaseState::RolledBack => "a release is rolled back",
            ReleaseState::Interrupted => "a release is interrupted",
        });
        let is_kept = (new.members.iter()).any(|m| m.state == MemberState::KeptForData);
        self.mark_if(is_kept && !new.is_active(), "a rollback keeps an upgraded database");
    }
}
