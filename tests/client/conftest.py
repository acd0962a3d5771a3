import subprocess

import pytest

from support.paths import ROOT


@pytest.fixture(
    scope="package", params=["trial", pytest.param("packaged", marks=[pytest.mark.packages, pytest.mark.slow])]
)
def bundle(request, needs_bundle, tmp_path_factory):
    """The folder of a bundle: with the development build, or as `make bundle` has packed it."""
    if request.param == "trial":
        return ROOT / "target/bundle"
    [archive], directory = ROOT.glob("dist/dcos-etcd-*-linux-*.tar.xz"), tmp_path_factory.mktemp("bundle")
    subprocess.run(["tar", "--extract", "--file", archive, "-C", directory], check=True)
    return directory / archive.name.removesuffix(".tar.xz")
