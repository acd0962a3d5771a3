"""Directories of the checkout."""

import os
from pathlib import Path

TESTS = Path(__file__).parent.parent
ROOT = TESTS.parent

TRIAL_IMAGE = ROOT / "target/image.tar"
"""What `make image` writes with a development build."""

IMAGE = ROOT / (os.environ.get("DCOS_ETCD_TEST_IMAGE") or TRIAL_IMAGE)
"""The archive of the dcos-etcd image that the tests load."""
