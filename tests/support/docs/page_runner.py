"""Runs the code blocks of the documentation in a temporary directory with real clusters.

`s3://backups` is a bucket of a real S3 server. `http://127.0.0.1:2379` is a single etcd.
`https://10.0.0.1:2379` to `https://10.0.0.3:2379` are a cluster of three members with TLS and authentication. A
server starts when a page first uses its URL. The real URLs of the clusters differ, and are replaced in the code and in
the output. `/var/backups/kubernetes` is the stored Kubernetes repository, and `encryption.yaml` has its keys.
"""

from __future__ import annotations

import configparser
import contextlib
import io
import json
import os
import pwd
import re
import shlex
import shutil
import subprocess
import sys
import tomllib
import warnings
from pathlib import Path
from typing import Any
from unittest import mock

import yaml

from dcos_etcd._calls.arguments import ClusterAccess
from dcos_etcd.cli._output import UsageError
from dcos_etcd.cli._parsing.env_file import load_env_files
from dcos_etcd.cli._parsing.parser import find_env_files, parse_command_line
from dcos_etcd.testing import Certificates, Cluster, EtcdBinaries
from support.docs.documents import CodeBlock, page_name
from support.docs.examples import check_outputs, split_examples
from support.docs.stable_leaders import use_stable_leaders
from support.etcd.diagnosing import LONG_TIMEOUT_VARIABLES
from support.etcd.flags import QUICK_START, STABLE_LEADER
from support.etcd.sample_cluster import wait_for_versions
from support.paths import ROOT
from support.stores.object_stores import run_moto

SINGLE = ["http://127.0.0.1:2379"]
SECURED = [f"https://10.0.0.{number}:2379" for number in (1, 2, 3)]
KUBERNETES = "/var/backups/kubernetes"
USER = ("root", "s3cret")

KEYS = {
    "/calico/ready": "true",
    "/calico/pool/10.0.0.0-8": '{"cidr": "10.0.0.0/8"}',
    "/calico/host/m1": "10.0.0.1",
    "/app/limits": "small",
}
"""Keys in the clusters before a page runs."""

TUTORIAL = ROOT / "docs/start.md"
"""The page whose reader starts with an empty etcd."""

TIMEOUT = 120
"""Time limit for one command, in seconds."""

PYTEST_TIMEOUT = 480
"""Time limit for all tests of a page, in seconds."""


def use_long_timeouts() -> contextlib.AbstractContextManager[object]:
    """Within the `with` block, all calls that connect to a cluster have long timeouts instead of the defaults."""
    initialize = ClusterAccess.__init__

    def initialize_with_long_timeouts(access: ClusterAccess, *args: Any, **options: Any) -> None:
        initialize(access, *args, **options)
        access.dial_timeout = access.command_timeout = TIMEOUT

    return mock.patch.object(ClusterAccess, "__init__", initialize_with_long_timeouts)


class PageRunner:
    """Runs the code blocks of one page."""

    def __init__(self, directory: Path, programs: EtcdBinaries) -> None:
        self.directory = directory
        self.programs = programs
        self.names: dict[str, Any] = {"__name__": "__main__"}
        self.printed: str | None = ""
        self._keys = KEYS
        self._tests: list[str] = []
        self._clusters: list[Cluster] = []
        self._real: dict[str, str] = {}
        self._peers: dict[str, str] = {}
        self._object_store = contextlib.ExitStack()
        path = os.pathsep.join([str(programs.etcd.parent), str(Path(sys.executable).parent), os.environ["PATH"]])
        python_path = os.pathsep.join(filter(None, [str(ROOT / "python"), os.environ.get("PYTHONPATH")]))
        self.environment = {"PATH": path, "PYTHONPATH": python_path, "HOME": str(directory), "LC_ALL": "C.UTF-8"}
        # Warnings and reports then come in the same order as on a terminal.
        self.environment |= LONG_TIMEOUT_VARIABLES | {"PYTHONUNBUFFERED": "1"}

    def close(self) -> None:
        """Stops the servers."""
        self._object_store.close()
        for cluster in self._clusters:
            cluster.close()

    # Replacement of URLs and paths

    def insert_real_paths(self, text: str) -> str:
        """Replaces the documented URLs and directories in code by the real ones. Starts the clusters that it needs."""
        if (SINGLE[0] in text or text.startswith("etcdctl ")) and SINGLE[0] not in self._real:
            self._start_cluster(SINGLE, extra_args=QUICK_START)
        if any(url in text for url in SECURED) and SECURED[0] not in self._real:
            certificates = Certificates.create(self.directory / "certificates")
            self._start_cluster(SECURED, tls=certificates, auth=USER, extra_args=STABLE_LEADER)
            self._copy_certificates(self.directory / "certificates")
        if "s3://" in text and "AWS_ENDPOINT_URL" not in self.environment:
            server = self._object_store.enter_context(run_moto(self.directory))
            self.environment |= server.environment
            # Python blocks run in this process.
            self._object_store.enter_context(mock.patch.dict(os.environ, server.environment))
        if KUBERNETES in text and not (copy := Path(f"{self.directory}{KUBERNETES}")).exists():
            shutil.copytree(ROOT / "tests/kubernetes/stored/repository", copy)
            shutil.copy(ROOT / "tests/kubernetes/stored/encryption.yaml", self.directory)
        for documented, real in self._real.items():
            text = text.replace(documented, real)
        for directory in ("/var/lib/etcd", "/var/backups", "/etc/etcd/pki"):
            text = text.replace(directory, f"{self.directory}{directory}")
        return text

    def insert_documented_paths(self, text: str) -> str:
        """Replaces the real URLs and directories in output by the documented ones."""
        for documented, real in (self._real | self._peers).items():
            # In a table, the shorter URL is padded, so that the columns stay aligned.
            text = re.sub(rf"{re.escape(real)}(?= [ |])", documented.ljust(len(real)), text).replace(real, documented)
        for top in ("/var", "/etc/"):
            text = text.replace(f"{self.directory}{top}", top)
        return text.replace(str(self.directory), "/home/admin")

    def _copy_certificates(self, source: Path) -> None:
        """Copies the client certificates to the paths that the pages use."""
        pki = self.directory / "etc/etcd/pki"
        pki.mkdir(parents=True)
        for file, installed in (("ca", "ca.crt"), ("client", "client.crt"), ("client-key", "client.key")):
            shutil.copy(source / f"{file}.pem", self.directory / f"{file}.pem")
            shutil.copy(source / f"{file}.pem", pki / installed)

    def _start_cluster(self, urls: list[str], **options: Any) -> None:
        servers = self.directory / f"servers{len(self._clusters)}"
        cluster = Cluster(len(urls), binaries=self.programs, directory=servers, **options)
        self._clusters.append(cluster)
        cluster.start()
        for key, value in self._keys.items():
            cluster.etcdctl("put", key, value)
        # Pages show the storage version, which members write some time after the start.
        wait_for_versions(cluster)
        self._real |= dict(zip(urls, cluster.endpoints, strict=True))
        for url, peer_url in zip(urls, cluster.initial_cluster.values(), strict=True):
            self._peers[url.replace(":2379", ":2380")] = peer_url
        for directory in ("var/lib", "var/backups"):
            (self.directory / directory).mkdir(parents=True, exist_ok=True)
        if urls == SINGLE:
            self.environment["ETCDCTL_ENDPOINTS"] = cluster.endpoints[0]

    # Code blocks

    def run(self, block: CodeBlock) -> None:
        """Runs a code block, or checks its syntax if the language can't be run."""
        if block.page == TUTORIAL:
            self._keys = {}
        if block.file:
            self._save_block(block, block.file)
        else:
            getattr(self, f"_run_{block.language}")(block)

    def _save_block(self, block: CodeBlock, file: str) -> None:
        path = self.directory / file
        path.parent.mkdir(parents=True, exist_ok=True)
        # `tests/docs/test_deploy.py` tests the settings of services.
        text = block.text if path.suffix in {".env", ".yaml"} else self.insert_real_paths(block.text)
        path.write_text(text, encoding="utf-8")
        if path.suffix == ".py":
            compile(block.text, block.location, "exec")
        if path.suffix == ".sh":
            path.chmod(0o755)
        if path.name.startswith("test_"):
            self._tests.append(file)

    def run_tests(self) -> None:
        """Runs pytest on the test files that were saved from code blocks."""
        if self._tests:
            command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", *self._tests]
            done = self._run_process(command, timeout=PYTEST_TIMEOUT)
            assert done.returncode == 0, done.stdout

    def _run_python(self, block: CodeBlock) -> None:
        # Empty lines before the code make the line numbers of a traceback those of the page.
        code = compile("\n" * (block.line - 1) + self.insert_real_paths(block.text), page_name(block.page), "exec")
        with (
            contextlib.redirect_stdout(io.StringIO()) as printed,
            self._change_directory(),
            use_stable_leaders(),
            use_long_timeouts(),
        ):
            exec(code, self.names)  # noqa: S102 - runs the documented code
        self.printed = self.insert_documented_paths(printed.getvalue())

    def _run_output(self, block: CodeBlock) -> None:
        # The tests with machines check the output of commands that run there.
        if self.printed is not None:
            check_outputs(block, [self.printed])

    def _run_console(self, block: CodeBlock) -> None:
        outputs = []
        for example in split_examples(block.text):
            done = self._run_process(["bash", "-c", self.insert_real_paths(example.command)])
            assert done.returncode == example.status, f"{block.location}: {example.command}\n{done.stdout}"
            outputs.append(self.insert_documented_paths(done.stdout))
        check_outputs(block, outputs)

    def _run_sh(self, block: CodeBlock) -> None:
        commands = split_commands(block)
        if block.is_remote:
            self.printed = None
            for words in commands:
                check_command(words, block.location, self.directory)
        elif all(words[0] == "make" for words in commands):
            # These targets take minutes. `make -n` only checks that they exist.
            for words in commands:
                done = self._run_process(["make", "--no-print-directory", "-n", *words[1:]], cwd=ROOT)
                assert done.returncode == 0, f"{block.location}: {done.stdout}"
        elif all("pip" in words[:3] for words in commands):
            for words in commands:
                for requirement in words[words.index("install") + 1 :]:
                    check_requirement(requirement, block.location)
        else:
            done = self._run_process(["bash", "-euo", "pipefail", "-c", self.insert_real_paths(block.text)])
            assert done.returncode == 0, f"{block.location}: exit status {done.returncode}\n{done.stdout}"
            self.printed = self.insert_documented_paths(done.stdout)

    @staticmethod
    def _run_ini(block: CodeBlock) -> None:
        configparser.ConfigParser(interpolation=None).read_string(block.text)

    @staticmethod
    def _run_json(block: CodeBlock) -> None:
        json.loads(block.text)

    @staticmethod
    def _run_toml(block: CodeBlock) -> None:
        tomllib.loads(block.text)

    @staticmethod
    def _run_yaml(block: CodeBlock) -> None:
        yaml.safe_load(block.text)

    @staticmethod
    def _run_text(block: CodeBlock) -> None:
        assert not re.search(r"^\$ |^>>> |^import ", block.text, re.MULTILINE), f"{block.location} looks like code"

    # Processes

    def _run_process(
        self, command: list[str], cwd: Path | None = None, timeout: float = TIMEOUT
    ) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            command,
            cwd=cwd or self.directory,
            env=self.environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            stdin=subprocess.DEVNULL,
            text=True,
            timeout=timeout,
            check=False,
        )

    @contextlib.contextmanager
    def _change_directory(self) -> Any:
        before = Path.cwd()
        os.chdir(self.directory)
        try:
            with warnings.catch_warnings():
                warnings.simplefilter("default")
                yield
        finally:
            os.chdir(before)


# Parsing of code blocks


def split_commands(block: CodeBlock) -> list[list[str]]:
    """Splits the commands of a shell block into words. Fails if bash finds a syntax error."""
    syntax_check = subprocess.run(["bash", "-n", "-c", block.text], capture_output=True, text=True, check=False)
    assert syntax_check.returncode == 0, f"{block.location}: {syntax_check.stderr}"
    lexer = shlex.shlex(block.text.replace("\\\n", " ").replace("\n", "\n; "), posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    commands: list[list[str]] = [[]]
    for word in lexer:
        if set(word) <= set("();<>|&"):
            commands.append([])
        else:
            commands[-1].append(word)
    return [command for command in commands if command]


def check_command(words: list[str], location: str, directory: Path) -> None:
    """Fails unless `dcos-etcdctl` accepts these arguments. Ignores other programs."""
    while words and re.match(r"\w+=", words[0]):
        words = words[1:]
    if words[:2] == ["env", "-i"]:
        words = [Path(words[2]).name, *words[3:]]
    if "dcos-etcdctl" in words[:3]:
        # A shell variable with a default, `${name:-default}`, counts as that default.
        arguments = [re.sub(r"\$\{\w+:-(.*)\}", r"\1", word) for word in words[words.index("dcos-etcdctl") + 1 :]]
        # An environment file is a block of the page, or a supplied file.
        saved = [directory / Path(path).name for path in find_env_files(arguments)]
        files = [str(path if path.exists() else ROOT / "deploy" / path.name) for path in saved]
        try:
            # Users that `--owner` names, and the private key of an environment file, may not exist on this machine.
            # `--help` and `--version` raise SystemExit.
            with (
                load_env_files(files),
                mock.patch.dict(os.environ, DCOS_ETCD_IDENTITY=""),
                mock.patch("pwd.getpwnam", return_value=pwd.getpwuid(0)),
                contextlib.suppress(SystemExit),
            ):
                parse_command_line(arguments)
        except UsageError as error:
            raise AssertionError(f"{location}: {shlex.join(words)}: {error}") from None


def check_requirement(requirement: str, location: str) -> None:
    """Fails unless a pip requirement names this project and existing extras, or a package that the project uses."""
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    project = settings["project"]
    groups = [*project["optional-dependencies"].values(), *settings["dependency-groups"].values()]
    optional_packages = {re.split("[<>=]", one)[0] for group in groups for one in group if isinstance(one, str)}
    if requirement in optional_packages:
        return
    found = re.fullmatch(r"(?P<name>[\w-]+|\.)(\[(?P<extras>[\w,-]+)\])?", requirement)
    assert found, f"{location}: {requirement!r} is not a requirement"
    # A dot means the current checkout.
    assert found["name"] in {project["name"], "."}, f"{location}: {requirement}"
    extras = set(filter(None, (found["extras"] or "").split(",")))
    assert extras <= set(project.get("optional-dependencies", {})), f"{location}: {requirement}"
