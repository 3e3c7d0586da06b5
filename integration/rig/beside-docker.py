#!/usr/bin/env python3
"""TCP between containers of two hosts: our networks and Docker's overlay, in turns.

    integration/rig/beside-docker.py DIRECTORY_OF_PROGRAMS [TURNS [json]]      # as root; needs iperf3

Four hosts of the rig: two are our cluster, two are in Docker's swarm mode. The machine's own
iperf3 and Python run in the containers' network namespaces. Each figure is the median of its
ratios to Docker's in the same turn; turns are short and many, since a shared machine's speed drifts.

With BASELINE=DIRECTORY, two more hosts run the programs of an earlier release in the same turns,
and a second table has the ratios to them.
"""
import json
import os
import random
import statistics
import subprocess
import sys
import time

HOSTS = os.path.join(os.path.dirname(os.path.abspath(__file__)), "hosts.sh")
BASELINE = os.environ.get("BASELINE")
SECONDS = 0.3
IDLE = "busybox:latest sleep 3600"
NODE = "--state-dir /run/swarmd/state --executor docker --detach --advertise-addr"

SERVER = """
import socket
server = socket.create_server(("", 5202), backlog=1024)
while True:
    server.accept()[0].close()
"""

# It waits for the server's end and answers with a reset, so that no port stays taken.
CLIENT = """
import socket, struct, sys, time
count, seconds = 0, float(sys.argv[2])
end = time.monotonic() + seconds
while time.monotonic() < end:
    with socket.socket() as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        client.connect((sys.argv[1], 5202))
        client.recv(1)
    count += 1
print(count / seconds)
"""


def run(*words):
    return subprocess.run(words, check=True, text=True, stdout=subprocess.PIPE).stdout.strip()


def on(host, line):
    return run(HOSTS, "exec", str(host), *line.split())


def container(host, name):
    return on(host, f"docker ps -q --filter name={name}")


def inside(host, name):
    """What runs a program in the network namespace of a host's container."""
    pid = on(host, "docker inspect -f {{.State.Pid}} " + container(host, name))
    return [HOSTS, "exec", str(host), "nsenter", "-n", "-t", pid]


def serve(host):
    """Starts both servers in a host's container, and returns its address. They end with the host."""
    there = inside(host, "server")
    for server in (["iperf3", "-s"], ["python3", "-c", SERVER]):
        subprocess.Popen(there + server, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    return run(*there, "ip", "-4", "-o", "addr", "show", "to", "10.0.0.0/8").split()[3].split("/")[0]


def ours(programs, manager, worker):
    first, second = run(HOSTS, "ip", str(manager)), run(HOSTS, "ip", str(worker))
    on(manager, f"{programs}/swarmd init --encrypt-traffic=false {NODE} {first}")
    token = on(manager, f"{programs}/swarmctl join-token worker -q")
    on(worker, f"{programs}/swarmd join --token {token} {NODE} {second} {first}:2377")
    on(manager, f"{programs}/swarmctl network create front")
    create = f"{programs}/swarmctl service create -q --no-resolve-image --update-monitor 100ms"
    create += " --network front --constraint"
    # Two, since all that a client sends to a task is routed once it has met it by virtual address.
    for client in ("direct", "virtual"):
        on(manager, f"{create} node.role==manager --name {client} {IDLE}")
    on(manager, f"{create} node.role==worker --name server -p 5201:5201 -p 5202:5202 {IDLE}")
    answer = on(manager, f"docker exec {container(manager, 'virtual')} nslookup -type=a server")
    return {
        "to a task": (inside(manager, "direct"), serve(worker)),
        "by virtual address": (inside(manager, "virtual"), answer.split()[-1]),
        "by a published port": ([HOSTS, "client"], first),
    }


def dockers():
    first = run(HOSTS, "ip", "3")
    on(3, f"docker swarm init --advertise-addr {first}")
    on(4, f"docker swarm join --token {on(3, 'docker swarm join-token worker -q')} {first}:2377")
    on(3, "docker network create -d overlay --attachable front")
    for host, name in ((3, "direct"), (4, "server")):
        on(host, f"docker run -d --network front --name {name} {IDLE}")
    return inside(3, "direct"), serve(4)


def measure(client, server):
    """Gigabits and connections a second."""
    said = json.loads(run(*client, "iperf3", "-J", "-n", "500M", "-c", server))
    connections = run(*client, "python3", "-c", CLIENT, server, str(SECONDS))
    return said["end"]["sum_received"]["bits_per_second"] / 1e9, float(connections)


def turn(ways):
    """Measures each way once. Which comes first must not matter."""
    figures = {name: measure(*ways[name]) for name in random.sample(list(ways), len(ways))}
    return figures


def table(title, turns, references):
    """Prints each way's figures, and their ratios to those of its reference."""
    print(f"{title:20}{'Gb/s':>8}{'ratio':>7}{'connections/s':>15}{'ratio':>7}")
    for name, reference in references.items():
        figure = [statistics.median(turn[name][k] for turn in turns) for k in (0, 1)]
        ratio = [statistics.median(turn[name][k] / turn[reference][k] for turn in turns) for k in (0, 1)]
        print(f"{name:20}{figure[0]:8.1f}{ratio[0]:7.2f}{figure[1]:15.0f}{ratio[1]:7.2f}")


def row(turns, name, reference):
    figures = {"route": name[0].upper() + name[1:].replace("virtual address", "virtual IP")}
    for k, key in enumerate(("gbit", "connections")):
        figures[key] = statistics.median(turn[name][k] for turn in turns)
        figures[f"{key}_ratio"] = statistics.median(turn[name][k] / turn[reference][k] for turn in turns)
    return figures


def main(programs, turns="31", form="table"):
    docker = "Docker's overlay"
    new = {docker: dockers(), **ours(os.path.abspath(programs), 1, 2)}
    old = ours(os.path.abspath(BASELINE), 5, 6) if BASELINE else {}
    ways = {**new, **{f"old {name}": way for name, way in old.items()}}
    time.sleep(3)
    turns = [turn(ways) for _ in range(int(turns))]
    if form == "json":
        peer = "Docker " + on(3, "docker version -f {{.Server.Version}}")
        print(json.dumps({"peer": peer, "rows": [row(turns, name, docker) for name in new]}))
        return
    table("beside Docker", turns, dict.fromkeys(new, docker))
    if old:
        table("beside the baseline", turns, {name: f"old {name}" for name in old})


if len(sys.argv) not in (2, 3, 4):
    sys.exit(__doc__)
if "RIG_DIR" not in os.environ:
    os.environ.update(RIG="beside", QUIET="1")
    os.execv(HOSTS, [HOSTS, "with", "6" if BASELINE else "4", sys.executable, *sys.argv])
main(*sys.argv[1:])
