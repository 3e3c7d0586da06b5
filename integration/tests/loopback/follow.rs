//! Following logs across leader changes and agent restarts.

use std::collections::BTreeMap;
use std::fs::File;
use std::process::Child;

use integration::Cluster;

use crate::support::SOON;

/// A child process that is killed on drop.
struct ChildGuard(Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ended = self.0.kill();
        let _reaped = self.0.wait();
    }
}

/// Returns the numbers that each slot has printed, in order.
fn numbers(text: &str) -> BTreeMap<String, Vec<u64>> {
    let mut found: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    // The last line may be incomplete.
    let (whole, _) = text.rsplit_once('\n').unwrap_or_default();
    for line in whole.lines() {
        let (slot, number) = line.split_once(' ').expect("a slot and a number");
        let number = number.parse().expect("a number");
        found.entry(slot.to_owned()).or_default().push(number);
    }
    found
}

#[test]
#[ignore = "soak: follows logs across a change of leader"]
fn following_logs_loses_no_line_when_the_leader_dies() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(3, 2)?;
    let counts = "i=0; while :; do i=$((i+1)); echo \"$SLOT $i\"; sleep 0.05; done";
    let line = [
        "service",
        "create",
        "--quiet",
        "--timeout=30s",
        "--name",
        "counting",
        "--replicas=2",
        "--constraint",
        "node.role==worker",
        "--env",
        "SLOT={{.Task.Slot}}",
        "busybox",
        "sh",
        "-c",
        counts,
    ];
    cluster.ctl_ok(0, &line)?;
    let leader = cluster.leader(0)?;
    let via = (leader + 1) % 3;

    let out = cluster.dir().join("followed");
    let err = cluster.dir().join("followed.err");
    let follow = ["service", "logs", "--follow", "--raw", "counting"];
    let mut command = cluster.ctl_command(via, &follow);
    command.stdout(File::create(&out)?).stderr(File::create(&err)?);
    let mut follower = ChildGuard(command.spawn()?);
    let read = || numbers(&std::fs::read_to_string(&out).unwrap_or_default());
    let both_beyond = |numbers: &BTreeMap<String, Vec<u64>>, bound: u64| {
        let beyond = |sequence: &&Vec<u64>| sequence.last().is_some_and(|last| *last > bound);
        numbers.values().filter(beyond).count() == 2
    };
    cluster.wait("lines of both tasks", SOON, |_| Ok(both_beyond(&read(), 10).then_some(())))?;
    let before = read().values().filter_map(|sequence| sequence.last().copied()).max();

    cluster.kill(leader)?;
    let bound = before.unwrap_or_default() + 60;
    let all = cluster.wait("lines of both tasks after the death", SOON, |_| {
        let now = read();
        Ok(both_beyond(&now, bound).then_some(now))
    })?;

    // A restarted agent resumes the stream without repeating lines.
    let before = all.values().filter_map(|sequence| sequence.last().copied()).max();
    cluster.kill(4)?;
    cluster.resume(4)?;
    let bound = before.unwrap_or_default() + 60;
    let all = cluster.wait("lines of both tasks after the restart", SOON, |_| {
        let now = read();
        Ok(both_beyond(&now, bound).then_some(now))
    })?;
    assert!(follower.0.try_wait()?.is_none(), "it goes on");
    for (slot, sequence) in all {
        let expected: Vec<u64> = (1..=sequence.len() as u64).collect();
        assert_eq!(sequence, expected, "slot {slot} lost or repeated lines");
    }
    assert_eq!(std::fs::read_to_string(&err)?, "");
    Ok(())
}
