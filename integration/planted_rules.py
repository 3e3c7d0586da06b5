#!/usr/bin/env python3
"""Turns off each rule that protects data, and fails unless a unit test notices.

All bugs are planted in one copy of the sources, so that one build is enough. The variable
PLANTED_BUG selects one of them when the tests run.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parent.parent
TARGET = ROOT / "target"
ACCESS = "crates/api/access"
ADMISSION = "crates/core/admission"
ALLOCATOR = "crates/core/allocator"
CLAIMS = "crates/core/volume-claims"
CONTROL = "crates/api/control"
MEMBERS = "crates/core/members"
MONITORING = "crates/api/monitoring"
OPERATIONS = "crates/core/volume-operations"
RELEASES = "crates/api/releases"
TYPES = "crates/core/types"

# The test programs, quickest first, with the filters of their tests. No filter selects all.
TESTS: dict[str, list[str]] = {
    "admission": [],
    "deployers": ["host_paths::"],
    "control": [
        "member_sets::tests::forgotten_copies",
        "member_sets::tests::joining",
        "member_sets::tests::restores",
    ],
    "releases": [],
}
TEST_TARGETS = ["admission", "-pcontrol", "-preleases", "-paccess", "--test=deployers"]
TIMEOUT_SECONDS = 900


class Bug(NamedTuple):
    """A function that returns a fixed result instead of applying its rule."""

    name: str
    crate: str
    module: str
    function: str
    result: str


BUGS = [
    Bug("unchanged-mount-changes", CLAIMS, "continuity/mounts", "keep_unchanged", ""),
    Bug("rollback-unmounts", CLAIMS, "continuity/mounts", "keep_used", ""),
    Bug("image-volume-dropped", CLAIMS, "continuity", "keep_image_volumes", ""),
    Bug("protection-ends", CLAIMS, "continuity/protection", "keep_protection", ""),
    Bug("kept-data-unreachable", CLAIMS, "continuity/placement", "reach_kept_data", ""),
    Bug("removed-writer-overlaps", CLAIMS, "fence", "stopping_writer", "None"),
    Bug("first-start-is-killed", CLAIMS, "upgrades", "is_first_start", "false"),
    Bug("conversion-downgraded", CLAIMS, "upgrades", "was_killed", "false"),
    Bug("upgrade-is-undone", CLAIMS, "upgrades", "changes_image_on_data", "false"),
    Bug("application-waits", CLAIMS, "applications", "ordinary_deadline", "None"),
    Bug("harmless-build-stays", CLAIMS, "applications", "has_kept_files", "false"),
    Bug("converting-build-returns", CLAIMS, "applications", "has_kept_files", "true"),
    Bug("later-replica-is-silent", CLAIMS, "applications", "compares_files", "false"),
    Bug("web-waits-for-worker", CLAIMS, "co_writers", "of", "vec![]"),
    Bug("any-service-overlaps", CLAIMS, "co_writers", "one_release_had_both", "true"),
    Bug("peer-starts-empty", CLAIMS, "image", "is_awaited", "false"),
    Bug("left-data-unnamed", ADMISSION, "data", "left", "vec![]"),
    Bug(
        "left-data-no-problem",
        ADMISSION,
        "left_data",
        "changed_claims",
        "vec![]",
    ),
    Bug("protection-ends-silently", ADMISSION, "data", "unprotected", "vec![]"),
    Bug("login-ends-silently", ADMISSION, "logins", "weakened", "vec![]"),
    Bug("second-writer", ADMISSION, "writers", "conflicts", "vec![]"),
    Bug("image-forgotten", ADMISSION, "former_writers", "describe", "None"),
    Bug("downgrade-unannounced", ADMISSION, "images", "downgrade", "None"),
    Bug(
        "downgrade-no-problem",
        MONITORING,
        "downgrades",
        "is_downgraded",
        "false",
    ),
    Bug(
        "handover-unprotected",
        ADMISSION,
        "returned_data",
        "take_over_protection",
        "",
    ),
    Bug(
        "ports-stay",
        RELEASES,
        "upgrade",
        "reachable_as_before",
        "upgraded.clone()",
    ),
    Bug("dependency-removed", RELEASES, "undo/plan", "keep_dependencies", ""),
    Bug("failed-job-retries", RELEASES, "jobs", "cancel_unfinished", "false"),
    Bug("rollback-unordered", RELEASES, "order", "held", "Default::default()"),
    Bug(
        "false-success", RELEASES, "undo", "outcome", "ReleaseState::RolledBack"
    ),
    Bug("script-downgrades", RELEASES, "rollback", "refuse_downgrade", "Ok(())"),
    Bug(
        "deployer-blocked", ACCESS, "unchanged", "is_unchanged_service", "false"
    ),
    Bug("failed-job-blocks", ALLOCATOR, "start_order", "will_never_run", "false"),
    Bug("no-snapshot", RELEASES, "snapshots/scope", "needs_snapshot", "false"),
    Bug(
        "dependency-not-captured",
        RELEASES,
        "snapshots/scope",
        "with_dependencies",
        "vec![first]",
    ),
    Bug("change-before-snapshot", RELEASES, "snapshots", "advance", "None"),
    Bug("start-before-snapshot", OPERATIONS, "snapshots", "holds_start", "false"),
    Bug(
        "snapshot-dies-with-project",
        OPERATIONS,
        "snapshots",
        "outlives_release",
        "false",
    ),
    Bug(
        "undo-without-snapshot",
        RELEASES,
        "snapshots/choice",
        "check_coverage",
        "Ok(())",
    ),
    Bug(
        "undo-of-failed-snapshot",
        RELEASES,
        "snapshots/choice",
        "check_complete",
        "Ok(())",
    ),
    Bug(
        "undo-of-members",
        RELEASES,
        "snapshots/scope",
        "self_replicating",
        "None",
    ),
    Bug("undo-repeats", RELEASES, "snapshots/choice", "is_obsolete", "false"),
    Bug("undo-after-move", OPERATIONS, "snapshots/restore", "check_location", "Ok(())"),
    Bug(
        "deploy-during-undo",
        RELEASES,
        "snapshots/restore",
        "check_not_replacing",
        "Ok(())",
    ),
    Bug(
        "remaining-data-unnamed",
        RELEASES,
        "snapshots/restore",
        "remaining_data",
        "None",
    ),
    Bug("writer-not-recorded", CLAIMS, "writers/recording", "changed_claims", "vec![]"),
    Bug("failed-image-stays-writer", CLAIMS, "writers/recording", "confirmed_at", "None"),
    Bug("command-before-snapshot", CLAIMS, "writers/gate", "gate", "None"),
    Bug("command-has-no-snapshot", RELEASES, "snapshots/outside", "start", "None"),
    Bug("update-has-no-snapshot", RELEASES, "snapshots/outside", "is_work_of", "true"),
    Bug("undo-keeps-migration", RELEASES, "snapshots/choice", "has_command_between", "false"),
    Bug("required-task-starts", CLAIMS, "writers/required", "binds", "false"),
    Bug("required-is-impossible", CLAIMS, "writers/required", "obstacle", "None"),
    Bug("required-blocks-return", CLAIMS, "writers/required", "has_last_working_image", "false"),
    Bug("required-release-continues", RELEASES, "snapshots/required", "obstacle", "None"),
    Bug("snapshot-not-retaken", OPERATIONS, "snapshots/retake", "actions", "None"),
    Bug("snapshot-leaves-node", OPERATIONS, "snapshots/retake", "awaits_return", "false"),
    Bug("restore-forgets-writers", OPERATIONS, "restored_images", "record", "vec![]"),
    Bug("split-setting-rolled-back", RELEASES, "undo/split", "describe", "None"),
    Bug("newer-writes-unreported", CONTROL, "volume/generations", "newer_writes", "None"),
    Bug(
        "first-start-key-ignored", TYPES, "first_start", "deadline", "DEADLINE_DEFAULT"
    ),
    Bug("failing-checks-wait", RELEASES, "checks", "time_allowed", "None"),
    Bug(
        "start-period-ignored",
        RELEASES,
        "checks",
        "time_allowed",
        "Some(failing_checks::FAILING_TIME_MAX)",
    ),
    Bug(
        "checks-end-any-release", RELEASES, "watch", "has_check_deadline", "true"
    ),
    Bug("restore-node-taken", MEMBERS, "placement", "destinations", "vec![]"),
    Bug("member-finds-other-data", MEMBERS, "placement", "may_have_foreign_copy", "false"),
    Bug("forgotten-copy-taken", MEMBERS, "placement", "records_foreign_copy", "false"),
    Bug("member-skips-report", CLAIMS, "generations", "is_report_due", "false"),
    Bug("member-starts-in-restore", CLAIMS, "member_copies", "is_held", "false"),
    Bug("members-share-copy", CLAIMS, "member_copies", "is_taken", "false"),
    Bug("restores-collide", OPERATIONS, "request", "check_no_other_copy", "Ok(())"),
    Bug(
        "recoveries-collide",
        OPERATIONS,
        "recovery/destination",
        "is_other_copy_arriving",
        "false",
    ),
    Bug("restore-replaces-member", OPERATIONS, "member_sets", "failure_reason", "None"),
    Bug("shared-copy-moves", OPERATIONS, "member_sets", "is_shared_by_members", "false"),
    Bug("stopped-gap-joins", CONTROL, "member_sets/joining", "has_own_copy", "false"),
    Bug(
        "anonymous-data-joins",
        CONTROL,
        "member_sets/joining",
        "may_have_anonymous_volumes",
        "false",
    ),
]


def plant(sources: Path, bug: Bug) -> None:
    path = sources / bug.crate / "src" / f"{bug.module}.rs"
    is_selected = f'std::env::var("PLANTED_BUG").is_ok_and(|bug| bug == "{bug.name}")'
    # The brace of the body follows a parenthesis or the return type, unlike one in a pattern.
    text, count = re.subn(
        rf"(?s)fn {bug.function}[(<].*?\)( -> [^{{]+)? {{",
        rf"\g<0> if {is_selected} {{ return {bug.result}; }}",
        path.read_text(),
    )
    if count != 1:
        sys.exit(
            f"{bug.name}: {bug.module}.rs has {count} functions named {bug.function}"
        )
    path.write_text(text)


def separate_from_daily_build(sources: Path) -> None:
    """Gives the copy's crates a profile of their own, and with it other file names.

    Cargo identifies a crate by its path within the workspace. Without this, the crates with bugs
    would replace the real ones in the target directory, whose third-party crates they reuse.
    """
    command = ["cargo", "metadata", "--format-version=1", "--no-deps", "--locked"]
    metadata = json.loads(subprocess.check_output(command, cwd=sources))
    names = [package["name"] for package in metadata["packages"]]
    with open(sources / "Cargo.toml", "a") as manifest:
        manifest.writelines(f"\n[profile.dev.package.{name}]\ncodegen-units = 255\n" for name in names)


def build(sources: Path) -> dict[str, str]:
    """Returns the paths of the test programs, by their names."""
    command = ["cargo", "unit", *TEST_TARGETS, "--locked", "--no-run"]
    command += ["--target-dir", str(TARGET), "--message-format=json-render-diagnostics"]
    output = subprocess.check_output(command, cwd=sources, text=True)

    messages = [json.loads(line) for line in output.splitlines()]
    built = [message for message in messages if message.get("executable")]
    return {message["target"]["name"]: message["executable"] for message in built}


def first_failure_in(program: str, filters: list[str], bug_name: str) -> str | None:
    command = ["timeout", str(TIMEOUT_SECONDS), program, *filters]
    variables = {**os.environ, "PLANTED_BUG": bug_name}
    with subprocess.Popen(
        command, env=variables, stdout=subprocess.PIPE, text=True
    ) as run:
        for line in run.stdout or []:
            if failure := re.match(r"test (\S+) \.\.\. FAILED$", line):
                run.terminate()
                return failure[1]

    if run.returncode != 0:
        sys.exit(f"{bug_name}: the tests ended with status {run.returncode}")
    return None


def first_failed_test(programs: dict[str, str], bug_name: str) -> str | None:
    for name, filters in TESTS.items():
        if failed := first_failure_in(programs[name], filters, bug_name):
            return f"{name}: {failed}"
    return None


def check(programs: dict[str, str]) -> None:
    if failed := first_failed_test(programs, ""):
        sys.exit(f"{failed} fails without a bug")

    missed = []
    for bug in BUGS:
        if failed := first_failed_test(programs, bug.name):
            print(f"{bug.name}: found by {failed}", flush=True)
        else:
            missed.append(bug.name)
    if missed:
        sys.exit(f"no test finds {', '.join(missed)}")


def main() -> None:
    sources = TARGET / "planted-rules" / "sources"
    shutil.rmtree(sources, ignore_errors=True)
    shutil.copytree(
        ROOT,
        sources,
        symlinks=True,
        ignore=lambda directory, _: (
            ["target", ".git"] if Path(directory) == ROOT else []
        ),
    )

    for bug in BUGS:
        plant(sources, bug)
    separate_from_daily_build(sources)
    check(build(sources))


if __name__ == "__main__":
    main()
