"""The shared libraries that a program needs in an image that has nothing else."""
import re
import shutil
import subprocess
from pathlib import Path

from .tools import fail

# Before 2.34 glibc loads these when it first looks a name up, so ldd does not list them. Later they are stubs.
NAME_SERVICES = "libnss_files.so.2", "libnss_dns.so.2"


def linked(program: Path) -> set[Path]:
    """The shared libraries that a program is linked with, the loader among them; none for a static one."""
    listed = subprocess.run(["ldd", program], text=True, capture_output=True, check=False)
    if "not a dynamic executable" in listed.stderr or "statically linked" in listed.stdout:
        return set()
    listed.check_returncode()
    if "not found" in listed.stdout:
        fail(f"{program} lacks a library:\n{listed.stdout}")
    # "libc.so.6 => /lib/…/libc.so.6 (0x…)" and "/lib64/ld-linux-….so.2 (0x…)"; the kernel's own has no path.
    return {Path(path) for path in re.findall(r"(/\S+) \(0x", listed.stdout)}


def stage(program: Path, tree: Path) -> None:
    """Copies a program's libraries into an image's file system, with what glibc needs to resolve names."""
    needed = linked(program)
    libc = next((library for library in needed if library.name == "libc.so.6"), None)
    modules = [libc.with_name(name) for name in NAME_SERVICES] if libc else []
    for module in filter(Path.exists, modules):
        needed |= {module, *linked(module)}
    for library in needed:
        # An image has no ld.so.cache and no LD_LIBRARY_PATH, so the loader finds only what is in its own folders, as glibc is.
        place = libc.with_name(library.name) if libc and not library.name.startswith("ld-") else library
        target = tree / place.relative_to("/")
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(library, target)
        target.chmod(0o555)
    if modules:
        # Without it an old glibc reads /etc/hosts only if no name server answers.
        (tree / "etc").mkdir(exist_ok=True)
        (tree / "etc/nsswitch.conf").write_text("hosts: files dns\n")
