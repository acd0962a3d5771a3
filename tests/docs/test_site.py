"""Tests the changes that `docs/conf.py` makes to the HTML of the site."""

import runpy

from support.needs import needs
from support.paths import ROOT

pytestmark = needs("programs")


def test_flags_are_marked_only_in_text():
    other = '<style>a{color:var(--red)}</style><a href="#--at">put-back</a>'
    context = {"body": f"{other}<code>--dry-run</code> -w json"}

    runpy.run_path(str(ROOT / "docs/conf.py"))["mark_flags"](None, "", "", context, None)

    assert (
        context["body"] == f'{other}<code><span class="flag">--dry-run</span></code> <span class="flag">-w</span> json'
    )
