"""An image that is built on glibc 2.28 resolves names, by /etc/hosts and by DNS."""
import os
import pathlib
import socket
import sys
import tempfile
import threading
import unittest.mock

from deploy.packaging import libraries

from .tools import ROOT, fail, run, skip

SYSROOT = ROOT / ".tools/old-glibc/x86_64-conda-linux-gnu/sysroot"
# Rust resolves names by this call too.
PROGRAM = """#include <netdb.h>
int main(int count, char **words) { struct addrinfo *found; return getaddrinfo(words[count - 1], 0, 0, &found) != 0; }
"""


def serve_names(server: socket.socket) -> None:
    """A name server that knows one IPv4 address, that of `in.dns`."""
    while True:
        query, client = server.recvfrom(512)
        is_known = b"\2in\3dns\0" in query
        answer = b"\xc0\x0c\0\1\0\1\0\0\0\1\0\4\x7f\0\0\1" if is_known and query.endswith(b"\0\1\0\1") else b""
        # The query's id; flags for a response, or for NXDOMAIN; and the numbers of questions and answers.
        header = query[:2] + bytes([0x81, 0x80 if is_known else 0x83, 0, 1, 0, bool(answer), 0, 0, 0, 0])
        server.sendto(header + query[12:] + answer, client)


def inside(tree: pathlib.Path) -> None:
    """In a network namespace, where port 53 is free."""
    run("ip", "link", "set", "lo", "up")
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind(("127.0.0.1", 53))
    threading.Thread(target=serve_names, args=[server], daemon=True).start()
    (tree / "etc").mkdir(exist_ok=True)
    (tree / "etc/hosts").write_text("127.0.0.1 in.hosts\n")
    (tree / "etc/resolv.conf").write_text("nameserver 127.0.0.1\n")
    for name, is_known in ("in.hosts", True), ("in.dns", True), ("no.where", False):
        done = run("chroot", tree, "/resolve", name, check=False)
        if done.returncode != (0 if is_known else 1):
            fail(f"on glibc 2.28, {name} must {'' if is_known else 'not '}resolve: {done.returncode} {done.stderr}")


def check() -> None:
    if os.geteuid() != 0 or run(ROOT / "scripts/tools", "oldglibc", check=False).returncode:
        skip("an image on an old glibc is tried only as root, and with `scripts/tools oldglibc`")
        return
    folder = SYSROOT.resolve() / "lib64"
    loader = folder / "ld-linux-x86-64.so.2"
    with tempfile.TemporaryDirectory() as scratch, tempfile.TemporaryDirectory() as name:
        tree = pathlib.Path(name)
        # Only this machine's loader knows its folder, like that of a second compiler's libgcc.
        run("cc", "-xc", "-", "-shared", "-nostdlib", "-o", f"{scratch}/libelsewhere.so", input="int elsewhere;")
        run("cc", "-xc", "-", "-o", tree / "resolve", f"--sysroot={SYSROOT}", f"-B{SYSROOT}/usr/lib64", f"-L{SYSROOT}/usr/lib64",
            f"-L{scratch}", "-Wl,--no-as-needed", "-lelsewhere",
            f"-Wl,--dynamic-linker={loader},--disable-new-dtags,-rpath={folder}", input=PROGRAM)
        # As on a machine that has this glibc, ldd asks its loader.
        ldd = pathlib.Path(scratch) / "ldd"
        ldd.write_text(f'#!/bin/sh\nexec "{loader}" --library-path "{folder}:{scratch}" --list "$1"\n')
        ldd.chmod(0o755)
        with unittest.mock.patch.dict(os.environ, PATH=f"{scratch}:{os.environ['PATH']}"):
            libraries.stage(tree / "resolve", tree)
        run("unshare", "--net", sys.executable, "-B", "-m", __name__, tree, cwd=ROOT, timeout=120)
    print("kube: an image that is built on glibc 2.28 resolves names")


if __name__ == "__main__":
    inside(pathlib.Path(sys.argv[1]))
