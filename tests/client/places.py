"""The programs that `make test-client` and `make test-bundle` provide."""

from support.paths import ROOT

PYTHON_36 = ROOT / "target/python36/bin/python"
PYTHON_314 = ROOT / "target/python314/bin/python"
BUNDLE = ROOT / "target/bundle"
