"""An ext4 file system in a new image file, whose power can be cut. Usage: disk.py IMAGE DIRECTORY

It mounts the file system, and then runs one command for each line of its input. It prints "ok" after each step.

    cut          drops everything that is not synced
    tear SEED    the same, after a random part of it has reached the disk
    remount      replays the journal, as a boot does

At the end of its input it unmounts, so a test that is killed leaves no mount and no loop device.
"""

import ctypes
import fcntl
import os
import random
import signal
import struct
import subprocess
import sys
import time
from pathlib import Path

IMAGE_BYTES = 1 << 30
PAGE_BYTES = 4096
# Without these, ext4 hides missing syncs: it commits every 5 s, and writes a file back when it replaces another.
MOUNT_OPTIONS = "loop,commit=3600,noauto_da_alloc,noinit_itable"
RELEASE_TIMEOUT_SECS = 30

EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2
SYNC_FILE_RANGE_WAIT_BEFORE = 1
SYNC_FILE_RANGE_WRITE = 2

sync_file_range = ctypes.CDLL(None).sync_file_range
sync_file_range.argtypes = [ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint]


class Disk:
    def __init__(self, image: Path, directory: Path) -> None:
        self.image = image
        self.directory = directory
        with image.open("xb") as file:
            file.truncate(IMAGE_BYTES)
        lazy = "nodiscard,lazy_itable_init=1,lazy_journal_init=1"
        subprocess.run(["mkfs.ext4", "-q", "-b", str(PAGE_BYTES), "-E", lazy, image], check=True)

    def mount(self) -> None:
        self.directory.mkdir(mode=0o700)
        subprocess.run(["mount", "-t", "ext4", "-o", MOUNT_OPTIONS, self.image, self.directory], check=True)

    def remount(self) -> None:
        device = self.directory.stat().st_dev
        self.unmount()
        # While the loop device exists, `mount` would reuse it, and with it the file system that is shut down.
        deadline = time.monotonic() + RELEASE_TIMEOUT_SECS
        while self.is_behind(device):
            if time.monotonic() > deadline:
                sys.exit(f"{self.image} is still in use")
            time.sleep(0.002)
        self.mount()

    def unmount(self) -> None:
        # Lazily, because the servers of a failed test may still run.
        subprocess.run(["umount", "--lazy", self.directory], check=True)
        # This also removes the copies of the mount in namespaces that other tests have created meanwhile.
        self.directory.rmdir()

    def is_behind(self, device: int) -> bool:
        """Whether `device` is a loop device of this image."""
        name = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/loop/backing_file")
        try:
            return self.image.samefile(name.read_text().removesuffix("\n"))
        except OSError:
            return False

    def cut(self) -> None:
        root = os.open(self.directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            # If the mount were missing, the call would shut down the machine's own file system.
            if not self.is_behind(os.fstat(root).st_dev):
                sys.exit(f"{self.directory} is not on a loop device of {self.image}")
            fcntl.ioctl(root, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
        finally:
            os.close(root)

    def write_back_some(self, chance: random.Random) -> None:
        """Does what the kernel may do at any time: it writes some dirty pages, and perhaps commits the journal."""
        share = chance.random()
        for parent, _, names in os.walk(self.directory):
            for name in names:
                try:
                    file = Path(parent, name).open("rb")
                except FileNotFoundError:  # the last call of a killed process has renamed it
                    continue
                with file:
                    for offset in range(0, os.fstat(file.fileno()).st_size, PAGE_BYTES):
                        if chance.random() < share:
                            sync_file_range(file.fileno(), offset, PAGE_BYTES, SYNC_FILE_RANGE_WRITE)
                    sync_file_range(file.fileno(), 0, 0, SYNC_FILE_RANGE_WAIT_BEFORE)
        if chance.random() < 0.5:
            with (self.directory / "lost+found/commit").open("wb") as file:
                os.fsync(file.fileno())


def main() -> None:
    # These go to the whole process group, and this process must outlive the test to clean up.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    disk = Disk(Path(sys.argv[1]), Path(sys.argv[2]))
    disk.mount()
    try:
        print("ok", flush=True)
        for line in sys.stdin:
            match line.split():
                case ["cut"]:
                    disk.cut()
                case ["tear", seed]:
                    disk.write_back_some(random.Random(int(seed)))
                    disk.cut()
                case ["remount"]:
                    disk.remount()
                case _:
                    sys.exit(f"unknown command: {line}")
            print("ok", flush=True)
    finally:
        if disk.directory.is_mount():
            disk.unmount()


if __name__ == "__main__":
    main()
