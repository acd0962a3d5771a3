import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from support.paths import ROOT


@pytest.fixture(
    scope="package", params=["trial", pytest.param("packaged", marks=[pytest.mark.packages, pytest.mark.slow])]
)
def bundle(request, needs_bundle):
    """The folder of a bundle: with the development build, or as `make bundle` has packed it."""
    if request.param == "trial":
        yield ROOT / "target/bundle"
        return
    [archive] = ROOT.glob("dist/dcos-etcd-*-linux-*.tar.xz")
    # The test machines see the checkout, but not the directories of pytest.
    with TemporaryDirectory(dir=ROOT / "target") as directory:
        subprocess.run(["tar", "--extract", "--file", archive, "-C", directory], check=True)
        yield Path(directory, archive.name.removesuffix(".tar.xz"))
