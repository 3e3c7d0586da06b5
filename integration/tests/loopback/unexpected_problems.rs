//! The harness fails a test that leaves a problem open which it did not expect.

use std::panic::catch_unwind;

use anyhow::{Result, bail, ensure};
use integration::{Cluster, Problems, Tier, expect_problems, run_test};

use crate::commands::{assert_has, ctl};
use crate::support::SOON;

/// Ends with `replicas-missing`, which is of the group [`Problems::Tasks`].
fn leave_a_replica_missing() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let create = "service create -d --no-resolve-image --name=web --constraint=node.labels.a==b a";
    ctl(&cluster, create)?.ok()?;

    cluster.wait("the problem", SOON, |cluster| {
        ensure!(ctl(cluster, "alert ls")?.ok()?.contains("replicas-missing"));
        Ok(Some(()))
    })
}

#[test]
fn an_expected_problem_passes() -> Result<()> {
    expect_problems(&[Problems::Tasks]);
    leave_a_replica_missing()
}

#[test]
#[ignore = "soak: waits for a problem that never ends"]
fn an_unexpected_problem_fails_the_test_and_names_its_group() {
    let failure = catch_unwind(|| {
        run_test(Tier::Gate, || {
            expect_problems(&[Problems::Data, Problems::Kind("crash-loop")]);
            leave_a_replica_missing()
        })
    });

    let message = failure.unwrap_err().downcast::<String>().unwrap();
    assert_has(*message, "replicas-missing: service web runs 0 of 1 tasks [Problems::Tasks]");
}

#[test]
#[ignore = "soak: waits for a problem that never ends"]
fn the_error_of_a_test_is_not_hidden_by_its_problems() {
    let outcome: Result<()> = run_test(Tier::Gate, || {
        leave_a_replica_missing()?;
        bail!("the test's own error")
    });

    assert_eq!(outcome.unwrap_err().to_string(), "the test's own error");
}
