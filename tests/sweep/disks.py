"""File systems in loop files, which can fill up and lose power. Only root may mount one."""
import errno
import fcntl
import os
import struct
import subprocess
from pathlib import Path

from tests.rig import CheckError

EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH = 0x8004587D, 2
# The same for all, as a node's reserve depends on it. The file is sparse.
VOLUME_BYTES = 1 << 30


def run(*command: str | Path) -> None:
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    except FileNotFoundError:
        raise CheckError(f"{command[0]} is not installed") from None
    if done.returncode:
        raise CheckError(f"{command[0]}: {done.stderr.strip()}")


def copy(source: Path, target: Path) -> None:
    """What is in one folder, into another."""
    target.mkdir(parents=True, exist_ok=True)
    run("cp", "-a", f"{source}/.", target)


class Volume:
    """ext4, mounted on a folder."""

    def __init__(self, path: Path) -> None:
        self.path, self.image = path, path.with_name(f"{path.name}.ext4")
        path.mkdir(parents=True, exist_ok=True)
        with self.image.open("wb") as image:
            image.truncate(VOLUME_BYTES)
        run("mkfs.ext4", "-q", "-F", "-m", "0", "-b", "4096", "-N", "16384", self.image)
        # No periodic commit: what survives a power cut is what was synced.
        run("mount", "-o", "loop,commit=300", self.image, path)
        (path / "lost+found").rmdir()

    def fill(self) -> None:
        os.close(os.open(self.path / "ballast", os.O_CREAT))
        with (self.path / "ballast").open("r+b", buffering=0) as ballast:
            size, step = 0, 64 << 20
            while step >= 4096:
                try:
                    os.posix_fallocate(ballast.fileno(), size, step)
                    size += step
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                    step //= 4

    def relieve(self) -> None:
        (self.path / "ballast").unlink(missing_ok=True)

    def cut_power(self) -> None:
        """What ext4 has not written to its device by now is lost, and every further call fails."""
        folder = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.ioctl(folder, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
        finally:
            os.close(folder)

    def restore_power(self) -> None:
        run("umount", self.path)
        # A mount namespace that was made meanwhile keeps the dead file system alive, and `mount` would find it by its file.
        fresh = self.image.with_suffix(".copy")
        run("cp", "--sparse=always", self.image, fresh)
        fresh.replace(self.image)
        run("mount", "-o", "loop", self.image, self.path)

    def remove(self) -> None:
        remove(self.image)


def remove(image: Path) -> None:
    """A volume, by its file."""
    # Not `is_mount`, which fails on a file system that is shut down.
    subprocess.run(["umount", "--lazy", image.with_suffix("")], capture_output=True, check=False)
    image.unlink()


def why_no_mounts(folder: Path) -> str | None:
    try:
        Volume(folder / "probe").remove()
    except CheckError as error:
        return str(error)
    return None
