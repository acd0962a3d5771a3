"""Runs those steps of the workflows that need neither GitHub nor a registry."""

import os
import subprocess

import pytest
import yaml

import dcos_etcd
from support.paths import ROOT

TAG = f"v{dcos_etcd.__version__}"
IMAGE = "registry.example.com/team/dcos-etcd"


def read_jobs(workflow):
    return yaml.safe_load((ROOT / f".github/workflows/{workflow}.yml").read_text())["jobs"]


def run_step(name, directory, **variables):
    jobs = read_jobs("packages") | read_jobs("test")
    [script] = [step["run"] for job in jobs.values() for step in job["steps"] if step.get("name") == name]
    environment = {"PATH": os.environ["PATH"], **variables}
    return subprocess.run(
        ["bash", "-ec", script], cwd=directory, env=environment, capture_output=True, text=True, check=False
    )


def check_settings(output, tag=TAG, image=IMAGE):
    return run_step("Check the tag and the settings", ROOT, GITHUB_REF_NAME=tag, IMAGE=image, GITHUB_OUTPUT=output)


def test_logs_in_to_the_registry_of_the_image(tmp_path):
    assert check_settings(tmp_path / "output").returncode == 0

    assert (tmp_path / "output").read_text() == "registry=registry.example.com\n"


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ({"tag": "v0.0.1"}, "this commit has the version"),
        *[({"image": image}, "variable IMAGE") for image in ("", "team/dcos-etcd", IMAGE.title(), f"{IMAGE}:latest")],
    ],
)
def test_stops_before_the_builds(settings, reason, tmp_path):
    done = check_settings(tmp_path / "output", **settings)

    assert (done.returncode, reason in done.stdout) == (1, True)


def test_each_kind_of_package_gets_a_checksum(tmp_path):
    names = [
        "dcos-etcd-1-image-x86_64.tar",
        "dcos-etcd-1-linux-aarch64.tar.xz",
        "dcos_etcd-1.tar.gz",
        "dcos_etcd-1.whl",
    ]
    for name in names:
        (tmp_path / name).write_text(name)

    run_step("Write the checksums", tmp_path)

    checked = subprocess.check_output(["sha256sum", "--check", "SHA256SUMS"], cwd=tmp_path, text=True)
    assert sorted(line.rpartition(": ")[0] for line in checked.splitlines()) == names


@pytest.mark.parametrize("goals", [[], ["test-all", "campaign"]])
def test_the_test_workflow_runs_the_script_of_ci(goals, tmp_path):
    script = tmp_path / ".ci/run"
    script.parent.mkdir()
    script.write_text('#!/bin/sh\necho $# "$@"\nexit 3\n')
    script.chmod(0o755)

    done = run_step("Run .ci/run", tmp_path, GOALS=" ".join(goals))

    assert (done.returncode, done.stdout.split()) == (3, [str(len(goals)), *goals])
