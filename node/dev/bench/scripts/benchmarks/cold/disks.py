"""Images of ext4, and disks that begin with their files. Each lasts until its stack closes."""

import fcntl
import mmap
import os
import random
import shutil
import statistics
import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path

from rig import tries

from ..clusters import run, say, scratch

BLOCK = 4096
DELAY_MS = 1
AT_ONCE = 32
LOOP_CONTROL = "/dev/loop-control"
LOOP_CTL_ADD = 0x4C80
LOOP_CTL_REMOVE = 0x4C81


def check_machine() -> None:
    if os.geteuid():
        sys.exit("error: this benchmark needs root, for cgroups, loop devices and mounts")
    missing = [device for device in ("/dev/fuse", LOOP_CONTROL) if not os.path.exists(device)]
    programs = ("cc", "losetup", "mkfs.ext4", "fstrim", "setpriv", "balsa-bench")
    missing += [program for program in programs if not shutil.which(program)]
    if missing:
        sys.exit(f"error: this benchmark needs {', '.join(missing)}")


def directory(stack: ExitStack) -> Path:
    return Path(scratch(stack)).resolve()


def create(image: Path, mib: int) -> None:
    """A sparse file with an empty file system."""
    with image.open("wb") as file:
        file.truncate(mib << 20)
    run("mkfs.ext4", "-q", f"-b{BLOCK}", "-m0", "-N8192", "-Elazy_itable_init=0", str(image))


def remove_loop(control: int, number: int) -> None:
    for _ in tries(f"/dev/loop{number} is unused"):
        with suppress(OSError):
            fcntl.ioctl(control, LOOP_CTL_REMOVE, number)
            return


def loop(stack: ExitStack, file: Path, *options: str) -> str:
    """A new device, because settings would stay with an existing one."""
    control = os.open(LOOP_CONTROL, os.O_RDWR)
    stack.callback(os.close, control)
    number = fcntl.ioctl(control, LOOP_CTL_ADD, -1)
    stack.callback(remove_loop, control, number)
    device = f"/dev/loop{number}"
    run("losetup", f"--sector-size={BLOCK}", *options, device, str(file))
    stack.callback(run, "losetup", "--detach", device)
    # The kernel's usual read-ahead. The default for loop devices differs between kernels.
    Path(f"/sys/block/loop{number}/queue/read_ahead_kb").write_text("128")
    return device


def mount(stack: ExitStack, device: str, options: str = "noatime") -> Path:
    place = directory(stack)
    run("mount", "-t", "ext4", "-o", options, device, str(place))
    stack.callback(run, "umount", str(place))
    return place


def forget(place: Path) -> None:
    """Drops files from the page cache, so that their next reader is charged for them."""
    for path in filter(Path.is_file, place.rglob("*")):
        with path.open("rb") as file:
            os.fsync(file)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def plain(stack: ExitStack, image: Path) -> Path:
    """A copy on this machine's own disk."""
    place = directory(stack)
    with ExitStack() as reading:
        source = mount(reading, loop(reading, image, "--read-only"), "ro")
        run("cp", "-a", f"{source}/.", str(place))
    forget(place)
    return place


def slow(stack: ExitStack, image: Path) -> Path:
    """A disk whose reads are delayed, below the page cache."""
    place = directory(stack)
    program = place / "slow_disk"
    run("cc", "-O2", "-o", str(program), str(Path(__file__).with_name("slow_disk.c")))
    file = place / "disk"
    file.touch()
    command = list(map(str, [program, image, place / "changes", file, DELAY_MS * 1000]))
    # Ctrl-C must not end it before its file system is unmounted.
    server = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, process_group=0))
    stack.callback(server.kill)
    if not (server.stdout and server.stdout.readline()):
        sys.exit("error: the slow disk does not start")
    stack.callback(run, "umount", "--lazy", str(file))
    device = loop(stack, file, "--direct-io=on")
    verify(device)
    return mount(stack, device)


def read_ms(device: int, at_once: int) -> float:
    """The time for so many blocks that are not neighbours."""
    os.posix_fadvise(device, 0, 0, os.POSIX_FADV_DONTNEED)
    offsets = random.sample(range(0, 16 << 20, 2 * mmap.PAGESIZE), at_once)
    begin = time.monotonic()
    for offset in offsets:
        os.posix_fadvise(device, offset, BLOCK, os.POSIX_FADV_WILLNEED)
    for offset in offsets:
        os.pread(device, BLOCK, offset)
    return (time.monotonic() - begin) * 1000


def undisturbed_ms(device: int, at_once: int) -> float:
    """The lowest decile, because this process also waits for a processor."""
    return statistics.quantiles((read_ms(device, at_once) for _ in range(100)), n=10)[0]


def verify(device: str) -> None:
    with open(device, "rb") as file:
        one = undisturbed_ms(file.fileno(), 1)
        many = undisturbed_ms(file.fileno(), AT_ONCE)
    found = f"the slow disk takes {one:.2f} ms for one read, and {many:.2f} ms for {AT_ONCE}"
    if not DELAY_MS <= one <= 1.5 * DELAY_MS or many > 6 * one:
        sys.exit(f"error: {found}; is the machine busy?")
    say(found)
