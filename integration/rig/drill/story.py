"""The steps of the drill. Each returns its result for the summary."""

import json
import shutil
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from bed import require, run, wait
from hosts import NAMES, RIG, Hosts
from user import User
from visitor import FLOATING, HOST, Visit, Visitor

APPS = RIG.parent / "apps"
BASE_IMAGE = "localhost:1/debian"
UP = "swarmctl compose up -d"


@dataclass
class Drill:
    hosts: Hosts
    user: User
    visitor: Visitor
    # The arguments of `backup target add`.
    bucket: list[str]


def lost_no_request(visit: Visit) -> str:
    require(not visit.errors, f"{len(visit.errors)} requests failed: {visit.errors[:10]}")
    return f"none of {len(visit.writes)} requests failed; the slowest took {visit.slowest():.0f} s"


def compose(drill: Drill) -> str:
    user = drill.user
    shutil.copytree(APPS / "photos", user.project)
    (user.project / ".env").write_text("DB_PASSWORD=drill\n")
    run(str(APPS / "image.sh"), str(drill.hosts.directory / "base.tar"))
    user.type(f"docker import ../base.tar {BASE_IMAGE}")
    user.type("docker build -q -t photos-app . && docker-compose-5 --progress quiet up -d --no-build")
    with drill.visitor.visiting() as visit:
        visit.await_writes()
    return f"{len(visit.writes)} writes"


def cluster(drill: Drill) -> str:
    with drill.visitor.visiting() as visit:
        drill.user.type("swarmctl machine init root@m1")
        drill.user.type("swarmctl machine add --manager root@m2 root@m3")
    return lost_no_request(visit)


def take_over(drill: Drill) -> str:
    # The machines reach no registry.
    drill.user.type(f"swarmctl image push {BASE_IMAGE}")
    with drill.visitor.visiting() as visit:
        drill.user.type(f"{UP} --build --take-over")
    drill.user.type("docker-compose-5 --progress quiet down")
    return f"outage {visit.outage():.0f} s"


def https(drill: Drill) -> str:
    user = drill.user
    user.type("swarmctl ingress enable")
    user.type(f"swarmctl ingress address add {drill.hosts.address(FLOATING)}")
    user.edit("compose.yaml", 'ports: ["8000:8000"]', f'x-routes: ["{HOST}:8000"]')
    user.edit("compose.yaml", "replicas: 1", "replicas: 2")
    user.type(UP)
    user.type(f"swarmctl ingress ca > {drill.visitor.authority}")
    return f"{HOST} answers on {drill.hosts.address(FLOATING)}"


def backups(drill: Drill) -> str:
    user = drill.user
    with drill.visitor.visiting() as visit:
        user.type(f"swarmctl backup target add offsite {' '.join(drill.bucket)} > ../password")
        user.edit("compose.yaml", "\nvolumes:", '\nx-backup: {to: offsite, cron: "@yearly"}\nvolumes:')
        user.type(UP)
        wait("the first backups", lambda: all(
            volume["Backup"] for name in NAMES for volume in predict(user, name)["Volumes"]), 5)
        user.type("swarmctl backup status")
    return lost_no_request(visit)


def good_release(drill: Drill) -> str:
    user, before = drill.user, drill.visitor.contents()
    (user.project / "migrations/2.sql").write_text(
        "alter table orders add column if not exists channel text;\n")
    user.edit("site.sh", "release 1", "release 2")
    user.edit("site.sh", "orders values ($QUERY_STRING)", "orders values ($QUERY_STRING, 'web')")
    with drill.visitor.visiting() as visit:
        user.type(f"{UP} --build")
    after = drill.visitor.contents()
    require(after.release == "release 2", f"the site runs {after.release}")
    require(after.requests_in_session > before.requests_in_session + len(visit.writes),
            "the session did not survive the release")
    return lost_no_request(visit)


def broken_release(drill: Drill) -> str:
    user, works, fails = drill.user, '"-h", "/www"', '"-h", "/missing"'
    user.edit("Dockerfile", works, fails)
    with drill.visitor.visiting() as visit:
        output = user.type(f"{UP} --build", status=1)
    require("was rolled back" in output and "/missing" in output, "the deploy does not say why")
    user.edit("Dockerfile", fails, works)
    user.type("swarmctl compose history")
    return lost_no_request(visit)


def predict(user: User, name: str) -> dict[str, Any]:
    done = user.attempt(f"swarmctl cluster what-if --format json {name}")
    require(done.returncode == 0, done.stderr)
    node: dict[str, Any] = json.loads(done.stdout)["Nodes"][0]
    return node


def recover(drill: Drill, name: str, visit: Visit, prediction: dict[str, Any]) -> None:
    """Checks that the site waits for its data as predicted, and then restores the data."""
    down = time.time_ns()
    errors = len(visit.errors)
    wait("further requests", lambda: len(visit.errors) + len(visit.since(down)) > errors + 1)
    require(bool(visit.since(down)) != bool(prediction["Routes"]), "the site defies the prediction")
    drill.user.type(f"swarmctl node recover --yes {name}")


def check_services(user: User, prediction: dict[str, Any]) -> None:
    """Waits until each service has as many running tasks as was predicted."""
    expected = {one["Name"]: one["RunningAfter"] for one in prediction["Services"]
                if one["Name"] not in ("photos_migrate", "photos_report")}

    def are_as_predicted() -> bool:
        running = {row["Name"]: int(row["Replicas"].split("/")[0]) for row in user.rows("service ls")}
        return bool(running) and expected.items() <= running.items()

    wait(f"these numbers of tasks: {expected}", are_as_predicted, 3)


def power_cut(name: str, drill: Drill) -> str:
    hosts, user, visitor = drill.hosts, drill.user, drill.visitor
    with visitor.visiting() as visit:
        backed_up = time.time_ns()
        user.type("swarmctl volume backup photos_data && swarmctl volume backup photos_uploads")
        user.type(f"swarmctl cluster what-if {name}")
        prediction = predict(user, name)
        waits = any(service["Outcome"] == "waits" for service in prediction["Services"])
        visit.await_writes()
        print(f"# {name} loses power", flush=True)
        hosts.cut_power(name)
        user.await_down(name)
        check_services(user, prediction)
        if waits:
            recover(drill, name, visit, prediction)
        visit.await_writes()
    lost = visitor.check(restored_from=backed_up if waits else None)
    visitor.await_background_work()
    how = f"after `node recover`, without {lost} writes since the backup" if waits else "by itself"
    return f"back {how}; outage {visit.outage():.0f} s; {bring_back(name, drill)}"


def bring_back(name: str, drill: Drill) -> str:
    print(f"# {name} is switched on", flush=True)
    with drill.visitor.visiting() as visit:
        drill.hosts.boot(name)
        drill.user.await_nodes()
    return f"on its return, {lost_no_request(visit)}"


def steps() -> dict[str, Callable[[Drill], str]]:
    before = [compose, cluster, take_over, https, backups, good_release, broken_release]
    named = {step.__name__: step for step in before}
    # The first has no data yet. A recovery of the second gives data to the other two.
    cuts = {f"lose_{name}": partial(power_cut, name) for name in ("m3", "m1", "m2")}
    return {**named, **cuts}
