"""The Pythons that the need `bundle` installs."""

from support.paths import ROOT

PYTHON_36 = ROOT / "target/python36/bin/python"
PYTHON_314 = ROOT / "target/python314/bin/python"
