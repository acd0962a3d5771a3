"""Sphinx settings for `make docs`."""

# ruff: noqa: INP001 - Sphinx reads this file by its path

import re
from pathlib import Path

project = "dcos-etcd"
author = "the dcos-etcd authors"
project_copyright = author
version = release = re.findall(
    r'^version = "(.+)"$', Path(__file__).parents[1].joinpath("pyproject.toml").read_text(), re.MULTILINE
)[0]

extensions = ["myst_parser"]
nitpicky = True
# `--flags` must not turn into dashes.
smartquotes = False

myst_heading_anchors = 4
myst_links_external_new_tab = False

html_theme = "furo"
html_title = f"dcos-etcd {release}"
html_show_copyright = False
html_show_sphinx = False
html_copy_source = False
