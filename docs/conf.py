"""Sphinx settings for `make docs`."""

# ruff: noqa: INP001 - Sphinx reads this file by its path

import re
from pathlib import Path

from sphinx.application import Sphinx

ROOT = Path(__file__).parents[1]

project = "dcos-etcd"
author = "the dcos-etcd authors"
project_copyright = author
version = release = re.findall(r'^version = "(.+)"$', ROOT.joinpath("pyproject.toml").read_text(), re.MULTILINE)[0]

extensions = ["myst_nb", "sphinx_copybutton"]
nitpicky = True
# `--flags` must not turn into dashes.
smartquotes = False

myst_heading_anchors = 4
myst_links_external_new_tab = False

# The notebooks are stored without outputs, so the build runs them.
nb_execution_mode = "force"
nb_execution_timeout = 120
nb_execution_raise_on_error = True
nb_execution_show_tb = True
nb_merge_streams = True
exclude_patterns = ["**/.ipynb_checkpoints"]

html_theme = "furo"
html_title = f"dcos-etcd {release}"
html_show_copyright = False
html_show_sphinx = False
html_copy_source = False
html_static_path = ["_static"]
html_css_files = ["manual.css"]
html_search_scorer = str(ROOT / "docs/search_scorer.js")

# A button copies only commands: no prompts (.gp) and no output (.go). Output and diagrams have no button.
copybutton_exclude = ".linenos, .gp, .go"
copybutton_selector = "div:not(.highlight-output, .highlight-text, .output) > div.highlight > pre"


def insert_changelog(app: Sphinx, page: str, source: list[str]) -> None:
    """Replace the placeholder page with the changelog, which lies outside of docs/."""
    if page == "changelog":
        changelog = ROOT / "CHANGELOG.md"
        app.env.note_dependency(str(changelog))
        source[0] = changelog.read_text(encoding="utf-8").replace("](docs/", "](")


def mark_output(_app: Sphinx, _page: str, _template: str, context: dict[str, str], _tree: object) -> None:
    """Correct what Pygments takes for output, so that a button copies whole commands and no empty lines."""
    if body := context.get("body"):
        # A line that begins with `> ` continues a command, and so do the lines after its backslashes.
        body = re.sub(
            r'<span class="go">&gt; ((?:.*\\</span>\n)*.*)',
            lambda found: '<span class="gp">&gt; </span>' + re.sub(r"<.*?>", "", found[1]),
            body,
        )
        context["body"] = re.sub(r'(<span class="go">.*)</span>(\n+)', r"\1\2</span>", body)


def mark_flags(_app: Sphinx, _page: str, _template: str, context: dict[str, str], _tree: object) -> None:
    """Give each flag a class that keeps it on one line. Browsers break lines after any hyphen."""
    markup = r"<style.*?</style>|<script.*?</script>|<[^>]*>"
    flag = r"(?<![\w-])--?[A-Za-z][\w-]*"
    if body := context.get("body"):
        context["body"] = re.sub(
            f"({markup})|{flag}",
            lambda found: found[1] or f'<span class="flag">{found[0]}</span>',
            body,
            flags=re.DOTALL,
        )


def setup(app: Sphinx) -> None:
    """Register the hooks of this file."""
    app.connect("source-read", insert_changelog)
    app.connect("html-page-context", mark_output)
    app.connect("html-page-context", mark_flags)
