"""The programs through which swarmd uses DRBD, for hosts without the module.

    programs.py PROGRAM ARGUMENT...

Those of DRBD accept only the forms that swarmd uses, so a new command fails until it is added here.
"""

import ctypes
import json
import os
import re
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import file_systems
import kernel_files
import loops
from kernel_files import BLOCK_DEVICES, RIG_FILES, RUN

REGISTRY = Path("/var/run/drbd")
SYSTEM_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
MNT_DETACH = 2


def device_path(minor: int) -> Path:
    return Path(f"/dev/drbd{minor}")


def resources() -> dict[str, int]:
    """Returns the minor number of each resource."""
    return {path.stem: int(path.read_text()) for path in RUN.glob("*.resource")}


def start_driver(minor: int, config: str, file: Path) -> None:
    """Mounts a FUSE file system on a file, and starts the process that serves it."""
    fuse = os.open("/dev/fuse", os.O_RDWR)
    options = f"fd={fuse},rootmode=100000,user_id=0,group_id=0,allow_other"
    if ctypes.CDLL(None, use_errno=True).mount(b"drbd-stand-in", bytes(file), b"fuse", 0, options.encode()):
        sys.exit(f"cannot mount {file}: {os.strerror(ctypes.get_errno())}")

    log = RIG_FILES / f"{socket.gethostname()}.log"
    with socket.socket(socket.AF_UNIX) as listener, log.open("a") as output:
        listener.bind(str(kernel_files.socket_of(minor)))
        listener.listen()
        python = [sys.executable, "-S", "-X", f"pycache_prefix={sys.pycache_prefix}"]
        driver = Path(__file__).with_name("driver.py")
        subprocess.Popen(
            [*python, driver, str(minor), config, str(fuse), str(listener.fileno())],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            pass_fds=(fuse, listener.fileno()),
            start_new_session=True,
        )
    os.close(fuse)


def create_device(config: str, resource: str) -> None:
    minor = int(re.findall(r"device minor (\d+)", Path(config).read_text())[0])
    if resources().get(resource) == minor:
        return
    if minor in resources().values():
        sys.exit(f"minor {minor} belongs to another resource")

    attributes = BLOCK_DEVICES / f"drbd{minor}"
    (attributes / "queue").mkdir(parents=True)
    kernel_files.publish_size(minor, 0)

    # The loop device keeps the file system alive, and the driver ends with it.
    file = RUN / f"{minor}.fuse"
    file.touch()
    start_driver(minor, config, file)
    loop = loops.attach(file)
    ctypes.CDLL(None).umount2(bytes(file), MNT_DETACH)
    loops.create_node(device_path(minor), loop)
    (attributes / "loop-device").write_text(loop)

    (RUN / f"{resource}.resource").write_text(str(minor))
    REGISTRY.mkdir(exist_ok=True)
    (REGISTRY / f"drbd-minor-{minor}.conf").symlink_to(config)


def remove_device(resource: str, minor: int) -> None:
    attributes = BLOCK_DEVICES / f"drbd{minor}"
    loops.detach((attributes / "loop-device").read_text())
    kernel_files.publish_status(minor, None)

    shutil.rmtree(attributes)
    device_path(minor).unlink()
    kernel_files.socket_of(minor).unlink()
    (RUN / f"{resource}.resource").unlink()
    (REGISTRY / f"drbd-minor-{minor}.conf").unlink()


def ask_driver(minor: int, words: list[str]) -> None:
    with socket.socket(socket.AF_UNIX) as driver:
        driver.connect(str(kernel_files.socket_of(minor)))
        driver.sendall(json.dumps(words).encode())
        refusal = json.loads(driver.recv(1 << 16))
    if refusal:
        sys.exit(refusal)


def drbdsetup(words: list[str]) -> None:
    name, subject = words[:2]
    if name == "disconnect":
        # The command names only the addresses, which each driver compares with its own.
        for minor in resources().values():
            ask_driver(minor, words)
        return
    if name in ("down", "del-resource") and subject not in resources():
        return

    minor = int(subject) if subject.isdigit() else resources()[subject]
    if name == "secondary" and loops.is_mounted(device_path(minor)):
        sys.exit("State change failed: (-12) Device is held open by someone")
    if name == "primary":
        # The peer may have written since this node last read the device.
        loops.drop_cache(device_path(minor))

    ask_driver(minor, words)
    if name == "down":
        remove_device(subject, minor)


def run_instead(command: list[str]) -> None:
    """Runs one of the machine's own programs in place of this one."""
    program = shutil.which(command[0], path=SYSTEM_PATH)
    if program is None:
        sys.exit(f"{command[0]} is not installed")
    os.execv(program, command)


def main() -> None:
    match sys.argv[1:]:
        case ["drbdsetup", *words]:
            drbdsetup(words)
        case ["drbdadm", "-c", _, "new-resource", _]:
            pass
        case ["drbdadm", "-c", config, "new-minor", resource]:
            create_device(config, resource)
        case ["drbdmeta", "--force", "-", "v08", device, "flex-external", "create-md"]:
            # The other commands start faster without this module.
            from disk import Metadata

            Metadata().store(device)
        case ["drbdmeta", _, "v08", _, "flex-external", "apply-al"]:
            # The device applies its activity log when it attaches the copy.
            pass
        case ["drbdmeta", "--force", _, "v08", device, "flex-external", "set-gi", "::::::::1" | "::::::::1::1" as flags]:
            # The ninth field asks for a full resync, and the eleventh marks a crashed primary.
            from disk import Metadata

            metadata = Metadata.load(device)
            metadata.needs_full_sync = True
            metadata.was_primary |= flags.endswith("1::1")
            metadata.store(device)
        case ["losetup", "--find", _, file]:
            loops.attach(Path(file))
        case ["losetup", "-c", device]:
            loops.adopt_size(Path(device))
        case ["losetup", "-d", device]:
            loops.detach(Path(device).name)
        case ["modinfo", "-F", "version", "drbd"]:
            print(kernel_files.VERSION)
        case ["modprobe", "drbd"]:
            kernel_files.replace(kernel_files.HELPER, f"{shutil.which('drbdadm')}\n")
            kernel_files.publish_status(0, None)
        case ["mkfs.ext4" | "modinfo" | "modprobe" | "mount" | "resize2fs", *_] as command:
            run_instead(file_systems.substitute(command))
        case words:
            sys.exit(f"the stand-in for DRBD does not imitate `{' '.join(words)}`")


if __name__ == "__main__":
    main()
