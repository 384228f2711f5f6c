"""The Debian package."""
import gzip
import hashlib
import os
import shutil
import string
from pathlib import Path

from .archive import place
from .tools import PROGRAMS, ROOT, VERSION, run, source_time

COPYRIGHT = """\
Semel is licensed under the Apache License 2.0: /usr/share/common-licenses/Apache-2.0.
THIRD-PARTY-LICENSES and RUST-LICENSES.html in this directory have the licences of what its programs link.
"""


def libraries(prefix: Path, scratch: Path) -> str:
    """The packages of the shared libraries that the programs need, with their least versions."""
    # dpkg-shlibdeps runs only in a source package.
    place(scratch / "debian/control").write_text("Source: semel\n")
    # The package runs with the distribution's libraries, even if this machine prefers those of a newer compiler.
    system = Path("/lib", run("dpkg-architecture", "-qDEB_HOST_MULTIARCH").strip())
    found = run("dpkg-shlibdeps", "-O", f"-l{system}", *(prefix / "bin" / program for program in PROGRAMS), cwd=scratch)
    return found.strip().removeprefix("shlibs:Depends=")


def maintainer() -> str:
    """Whoever builds the package, by the variables of Debian's tools."""
    name, address = os.environ.get("DEBFULLNAME", "Semel"), os.environ.get("DEBEMAIL")
    return f"{name} <{address}>" if address else name


def stage(prefix: Path, root: Path) -> None:
    """The installation in `prefix`, where Debian keeps such files."""
    shutil.copytree(prefix, root / "usr", copy_function=os.link)
    (root / "usr/share/zsh/site-functions").rename(root / "usr/share/zsh/vendor-completions")
    for page in list((root / "usr/share/man/man1").iterdir()):
        Path(f"{page}.gz").write_bytes(gzip.compress(page.read_bytes(), mtime=0))
        page.unlink()
    (root / "usr/share/doc/semel/copyright").write_text(COPYRIGHT)
    shutil.copytree(prefix / "share/doc/semel/examples", root / "etc/semel")


def build(prefix: Path, scratch: Path, output: Path, compresses: bool) -> Path:
    root = scratch / "root"
    stage(prefix, root)
    files = sorted(path.relative_to(root) for path in root.rglob("*") if path.is_file())
    fields = {
        # To Debian 1.0.0~rc.1 comes before 1.0.0, and 1.0.0-rc.1 after it.
        "version": VERSION.replace("-", "~"),
        "architecture": run("dpkg", "--print-architecture").strip(),
        "maintainer": maintainer(),
        "size": str(sum((root / file).stat().st_size // 1024 + 1 for file in files)),
        "libraries": libraries(prefix, scratch),
    }
    control = root / "DEBIAN"
    place(control / "control").write_text(string.Template((ROOT / "deploy/debian/control").read_text()).substitute(fields))
    (control / "conffiles").write_text("".join(f"/{file}\n" for file in files if file.parts[0] == "etc"))
    sums = {file: hashlib.md5((root / file).read_bytes(), usedforsecurity=False) for file in files if file.parts[0] != "etc"}
    (control / "md5sums").write_text("".join(f"{digest.hexdigest()}  {file}\n" for file, digest in sums.items()))
    for script in "postinst", "prerm", "postrm":
        shutil.copyfile(ROOT / "deploy/debian" / script, control / script)
        (control / script).chmod(0o755)
    path = output / f"semel_{fields['version']}_{fields['architecture']}.deb"
    method = "-Zxz" if compresses else "-Znone"
    run("env", f"SOURCE_DATE_EPOCH={source_time()}", "dpkg-deb", "--root-owner-group", method, "--build", root, path)
    return path
