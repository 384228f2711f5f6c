"""What a suite is, and how those of each language are fetched, built and run. Tests are never changed."""
import dataclasses
import json
import os
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

from tests.rig import ROOT, run

PASSED, FAILED, SKIPPED = "passed", "failed", "skipped"
SECOND_TRY = "at the second try, alone"
NEEDS = "only with"
# Settings for tests that make ACLs: what has none stays open to the other tests.
AUTHORIZER = ("authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "allow.everyone.if.no.acl.found=true")


@dataclasses.dataclass
class Suite:
    """A client's own tests. `prepare` may use the network; `tests` talks to the broker alone."""

    # As in tests/suites/NAME.py, and what it is the test of.
    about: str
    version: str
    # What the tests assume of a broker, by Kafka's names, as NAME=VALUE.
    settings: tuple = ()
    nodes: int = 1
    # Of a single broker.
    broker_id: int = 0
    # For tests that know one port only; they get a loopback device of their own.
    port: int | None = None
    # Its tests start brokers themselves; `tests` is told of which peer.
    own_brokers: bool = False
    limit_s: int = 1200
    # Why a test does not pass, by a pattern of its name: shown in the table, and no excuse.
    reasons: dict = dataclasses.field(default_factory=dict)
    # Tests that were shown to fail there in the same way, but not in every run; the README has the proof.
    fails_on_kafka_at_times: tuple = ()
    # Environment variables, with {bootstrap}, {nodes} and {home} filled in. Those that are set already win.
    environment: dict = dataclasses.field(default_factory=dict)

    name = ""
    # Not a client's own tests, but a tool that is run through kills (ecosystem.py).
    is_trial = False
    # Tests that have a result and need no other; only suites whose tests can be run one by one look at it.
    known = frozenset()

    def prepare(self, home):
        """Fetches and builds into the folder `home`; does nothing when that is done."""
        raise NotImplementedError

    def tests(self, home, bootstrap, only):
        """Runs all, or those that `only` names; yields (name, outcome, why)."""
        raise NotImplementedError

    def outcomes(self, home, bootstrap, only):
        """As `tests`. Tests get in each other's way and have time-outs of their own, so on either peer what fails gets a second
        try, alone; the result says where it was needed."""
        found = list(self.tests(home, bootstrap, only))
        yield from (said for said in found if said[1] != FAILED)
        for failed in (said for said in found if said[1] == FAILED):
            # Some draw their topics' names from the clock's second.
            time.sleep(1 - time.time() % 1)
            again = self.tests(home, bootstrap, [failed[0]]) if len(found) > 1 else []
            # One that was ended before it began may turn out to have parts.
            again = [said for said in again if f"{said[0]}/".startswith(f"{failed[0]}/")]
            for name, outcome, why in again or [failed]:
                yield name, outcome, SECOND_TRY if outcome == PASSED else why

    def filled(self, texts, home, bootstrap):
        """`texts` by name, with {bootstrap}, {nodes} and {home} filled in."""
        return {name: text.format(bootstrap=bootstrap, nodes=self.nodes, home=home) for name, text in texts.items()}

    def variables(self, home, bootstrap):
        filled = self.filled(self.environment, home, bootstrap)
        return {name: os.environ.get(name, value) for name, value in filled.items()}

    def log(self, home):
        return home / "log"


def copied(source, target):
    """A registry's read-only copy as one that can be built in; there as a whole or not at all."""
    half = Path(f"{target}.half")
    shutil.rmtree(half, ignore_errors=True)
    shutil.copytree(source, half, copy_function=shutil.copyfile)
    for folder, _, _ in os.walk(half):
        os.chmod(folder, 0o755)
    half.rename(target)


def brief(text, limit=160):
    """One line of a test's last words."""
    text = re.sub(r"\x1b\[[0-9;]*m", "", text)
    text = re.sub(r"\s+", " ", text.replace(f"{ROOT}/", "").replace(str(Path.home()), "~")).strip()
    return text if len(text) <= limit else text[:limit - 1] + "…"


@dataclasses.dataclass
class Go(Suite):
    """Tests of a Go module."""

    module: str = ""
    package: str = "."
    # Tests that are taken, by a pattern of Go's; and left out.
    run: str = "."
    skip: str = ""
    flags: tuple = ()
    # Files that the tests read, with the same values filled in as in the environment.
    files: dict = dataclasses.field(default_factory=dict)
    # For races in the tests themselves: a file of the package, a text that it has once, and what replaces that.
    corrections: tuple[tuple[str, str, str], ...] = ()

    MARK = re.compile(r"\x16?\s*--- (PASS|FAIL|SKIP): (\S+) \(")
    TURN = re.compile(r"\x16?\s*=== (?:RUN|CONT|NAME|PAUSE)\s+(\S+)")
    WORDS = {"PASS": PASSED, "FAIL": FAILED, "SKIP": SKIPPED}

    def prepare(self, home):
        source, program = home / f"source-{self.version}", home / f"tests-{self.version}"
        if program.exists():
            return
        home.mkdir(parents=True, exist_ok=True)
        if not source.exists():
            (home / "go.mod").write_text("module fetch\ngo 1.27\n")
            said = run.must(["go", "mod", "download", "-json", f"{self.module}@v{self.version}"], self.log(home), cwd=home)
            copied(json.loads("\n".join(said))["Dir"], source)
        for file, racy, corrected in self.corrections:
            path = source / self.package / file
            if corrected not in (text := path.read_text()):
                before, after = text.split(racy)
                path.write_text(before + corrected + after)
        run.must(["go", "test", "-mod=mod", "-c", "-o", program, self.package], self.log(home), cwd=source)

    def tests(self, home, bootstrap, only):
        program, cwd = home / f"tests-{self.version}", home / f"source-{self.version}" / self.package
        chosen = "|".join("/".join(f"^{re.escape(part)}$" for part in name.split("/")) for name in only) or self.run
        environment = self.variables(home, bootstrap)
        for file, text in self.filled(self.files, home, bootstrap).items():
            (cwd / file).write_text(text)
        listed = subprocess.run([program, "-test.list", "|".join(f"^{name.split('/')[0]}$" for name in only) or self.run],
                                cwd=cwd, env={**os.environ, **environment}, capture_output=True, text=True).stdout.split()
        left = [name for name in listed if name.startswith("Test") and not (self.skip and re.search(self.skip, name))]
        found, skip = {}, self.skip
        # A test that panics or hangs ends them all: those that are left are run without it.
        for _ in range(len(left)):
            command = [program, "-test.v=test2json", f"-test.timeout={self.limit_s}s", "-test.run", chosen, *self.flags]
            if skip:
                command += ["-test.skip", skip]
            known = len(found)
            running, words = self.once(command, home, cwd, environment, found)
            left = [name for name in left if name not in found]
            if not left:
                break
            for name in running or (left[:1] if len(found) == known else []):
                found[name] = (FAILED, words.get(name) or words.get("") or "no end")
            left = [name for name in left if name not in found]
            if not left:
                break
            chosen = "|".join(f"^{name}$" for name in left)
        for name, (outcome, why) in found.items():
            # Of a test with parts, the parts count.
            if not any(other.startswith(f"{name}/") for other in found):
                # Some name a part at random, and runs could not be compared.
                yield re.sub(r"/[0-9a-f]{8}-[0-9a-f-]{27}$", "", name), outcome, why

    def once(self, command, home, cwd, environment, found):
        """One process: adds to `found`; the top-level tests that it left running, and what each test said last."""
        words, current, running, parts, panic = {}, "", [], set(), False
        for line in run.lines(command, self.log(home), self.limit_s + 30, cwd, environment):
            if mark := self.MARK.match(line):
                outcome, name = mark.groups()
                why = "" if outcome == "PASS" else brief(words.get(name, ""))
                found[name] = (self.WORDS[outcome], why)
                running = [other for other in running if other != name]
            elif turn := self.TURN.match(line):
                current = turn.group(1)
                if "/" not in current and current not in running and current not in found:
                    running.append(current)
                elif "/" in current:
                    parts.add(current)
            elif line.startswith("panic: ") and not panic:
                panic, words[""] = True, brief(line)
            elif re.match(r"\s+\S+\.go:\d+: ", line) or current in words and re.match(r"\s+(Error|Messages):|\s{8,}\t", line):
                text = re.sub(r"^\s+\S+\.go:\d+: |Error Trace:.*", "", line)
                words[current] = (words.get(current, "") + " " + text)[-2000:] if len(words.get(current, "")) < 300 else words[current]
        found |= {name: (FAILED, words.get("", "no end")) for name in parts - set(found)}
        return running, words


@dataclasses.dataclass
class Cargo(Suite):
    """Integration tests of a crate."""

    crate: str = ""
    # Versions of dependencies that the crate's own lock file names and that no longer build: `cargo update` takes later ones.
    renew: tuple = ()
    threads: int | None = None

    def command(self, home, *more):
        return ["cargo", "test", "--no-fail-fast", "--tests", "--target-dir", home / "target", *more]

    def prepare(self, home):
        source, done = home / f"source-{self.version}", home / f"built-{self.version}"
        if done.exists():
            return
        home.mkdir(parents=True, exist_ok=True)
        if not source.exists():
            copied(crate_source(home, self.crate, self.version), source)
        environment = cargo_environment()
        for package in self.renew:
            run.must(["cargo", "update", "--quiet", "--package", package], self.log(home), cwd=source, environment=environment)
        run.must(self.command(home, "--no-run"), self.log(home), cwd=source, environment=environment)
        done.touch()

    def tests(self, home, bootstrap, only):
        source = home / f"source-{self.version}"
        environment = {**cargo_environment(), "RUST_BACKTRACE": "0", **self.variables(home, bootstrap)}
        names = [name.split("::", 1)[1] for name in only]
        more = ["--offline", "--", *names, *(["--exact"] if names else [])]
        listed = dict(self.said(run.lines(self.command(home, *more, "--list"), self.log(home), 300, source, environment)))
        more += [f"--test-threads={self.threads}"] if self.threads else []
        said = {}
        for name, outcome in self.said(run.lines(self.command(home, *more), self.log(home), self.limit_s, source, environment)):
            said[name] = outcome
        for name in listed:
            yield name, *said.get(name, (FAILED, f"no end in {self.limit_s} s"))

    @staticmethod
    def said(lines):
        """(file::test, outcome with its reason) of what libtest prints; reasons come after the outcomes."""
        file, failed, about, open_line = "", {}, None, None
        for line in lines:
            if open_line and (match := re.search(r"\b(ok|FAILED)$", line)):
                # What a C library writes past the test runner stands between a name and its outcome.
                line = f"{open_line}{match[1]}"
            open_line = line if re.match(r"test \S+ \.\.\. ", line) and not re.search(r" \.\.\. (ok|FAILED|ignored)", line) else None
            if open_line:
                open_line = re.match(r"test \S+ \.\.\. ", line)[0]
            if match := re.match(r"\s+Running (?:unittests )?(\S+) \(", line):
                yield from failed.items()
                file, failed, about = Path(match[1]).stem, {}, None
            elif match := re.match(r"(\S+): test$", line):
                yield f"{file}::{match[1]}", None
            elif match := re.match(r"test (\S+)(?: - should panic)? \.\.\. (ok|FAILED|ignored)(.*)$", line):
                name = f"{file}::{match[1]}"
                if match[2] == "FAILED":
                    failed[name] = (FAILED, "")
                else:
                    yield name, (PASSED, "") if match[2] == "ok" else (SKIPPED, brief(match[3].strip(" ,") or "ignored"))
            elif match := re.match(r"---- (\S+) stdout ----", line):
                about, text = f"{file}::{match[1]}", ""
            elif about in failed and "panicked at" in line:
                text = " "
            elif about in failed and text and not line.startswith("note:"):
                text += line + " "
                failed[about] = (FAILED, brief(text))
        yield from failed.items()


def cargo_environment():
    """Crates may pin a toolchain that is not there: Semel's is. The rest is for a short build, of librdkafka's C too."""
    toolchain = re.search(r'channel = "(.+)"', (ROOT / "rust-toolchain.toml").read_text())[1]
    return {"RUSTUP_TOOLCHAIN": toolchain, "CARGO_PROFILE_DEV_DEBUG": "false", "CARGO_INCREMENTAL": "0", "CFLAGS": "-O0 -g0"}


def crate_source(home, crate, version):
    """Where Cargo keeps that crate, which it fetches if need be."""
    fetch = home / "fetch"
    (fetch / "src").mkdir(parents=True, exist_ok=True)
    (fetch / "src/lib.rs").touch()
    # A package of its own, and its own workspace, so that Semel's lock file never hears of it.
    (fetch / "Cargo.toml").write_text(
        f'[package]\nname = "fetch"\nversion = "0.0.0"\nedition = "2024"\n[dependencies]\n{crate} = "={version}"\n[workspace]\n')
    run.must(["cargo", "fetch", "--quiet"], home / "log", cwd=fetch)
    said = subprocess.run(["cargo", "metadata", "--format-version", "1", "--offline"], cwd=fetch, check=True, capture_output=True)
    packages = json.loads(said.stdout)["packages"]
    return Path(next(package["manifest_path"] for package in packages if package["name"] == crate)).parent


@dataclasses.dataclass
class Pytest(Suite):
    """Tests in a Python source distribution."""

    project: str = ""
    folder: str = "test"
    needs: tuple = ()
    flags: tuple = ()
    # Files that the distribution leaves out and the tests import: their text by path.
    missing: dict = dataclasses.field(default_factory=dict)

    def source(self, home):
        return home / f"{self.project.replace('-', '_')}-{self.version}"

    def prepare(self, home):
        done = home / f"built-{self.version}"
        if done.exists():
            return
        home.mkdir(parents=True, exist_ok=True)
        run.must([sys.executable, "-m", "venv", home / "venv"], self.log(home))
        pip = [home / "venv/bin/python", "-m", "pip", "--disable-pip-version-check"]
        run.must([*pip, "install", "--quiet", *self.needs], self.log(home))
        run.must([*pip, "download", "--quiet", "--no-deps", "--no-binary", self.project, "--dest", home,
                  f"{self.project}=={self.version}"], self.log(home))
        run.must(["tar", "xzf", f"{self.source(home)}.tar.gz", "-C", home], self.log(home))
        for path, text in self.missing.items():
            (self.source(home) / path).write_text(text)
        done.touch()

    def tests(self, home, bootstrap, only):
        command = [home / "venv/bin/python", "-m", "pytest", "-p", "no:cacheprovider", "-v", "-rf", "--color=no",
                   *self.flags, *(only or [self.folder])]
        environment = {"PYTHONPATH": ".", "COLUMNS": "400", **self.variables(home, bootstrap)}
        found, whys = {}, {}
        for line in run.lines(command, self.log(home), self.limit_s, self.source(home), environment):
            if match := re.match(r"(\S+::.+?) (PASSED|FAILED|ERROR|SKIPPED|XFAIL|XPASS)(?: \((.*)\))?\s+\[", line):
                name, word, why = match.groups()
                outcome = {"PASSED": PASSED, "XPASS": PASSED, "XFAIL": PASSED, "SKIPPED": SKIPPED}.get(word, FAILED)
                found[name] = (outcome, brief(why or ""))
            elif match := re.match(r"(?:FAILED|ERROR) (\S+::.+?) - (.*)", line):
                whys[match[1]] = brief(match[2])
        for name, (outcome, why) in found.items():
            yield name, outcome, whys.get(name, why)
