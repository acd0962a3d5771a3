"""Opens HTML files in headless Chromium and returns the console messages and the document."""

from __future__ import annotations

import re
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest

NAMES = ("chromium", "chromium-browser", "google-chrome", "chrome")

# Chromium has no sandbox as root and little /dev/shm in a container. It must not use the network.
FLAGS = (
    "--headless=new",
    "--no-sandbox",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-first-run",
    "--host-resolver-rules=MAP * ~NOTFOUND",
    "--enable-logging=stderr",
)


@dataclass(frozen=True)
class BrowserOutput:
    """The result of opening a page.

    Attributes:
        console: Messages on the browser console, including requests that the browser blocked.
        text: The HTML document after scripts have run.
    """

    console: list[str]
    text: str


def open_page(page: Path) -> BrowserOutput:
    """Opens a page in Chromium. Skips the test if Chromium is not installed."""
    program = next(filter(None, map(shutil.which, NAMES)), None)
    if program is None:
        pytest.skip("Chromium is not installed (apt-get install chromium)")
    profile = page.with_suffix(".profile")
    command = [program, *FLAGS, f"--user-data-dir={profile}", "--dump-dom", page.as_uri()]
    try:
        result = run_browser(command)
    except subprocess.CalledProcessError, subprocess.TimeoutExpired:
        # Chromium may not start in time on a busy machine, so try once more with a new profile.
        shutil.rmtree(profile, ignore_errors=True)
        result = run_browser(command)
    shutil.rmtree(profile, ignore_errors=True)
    return BrowserOutput(console=re.findall(r":CONSOLE[:(]\d+\)?\] (.*)", result.stderr), text=result.stdout)


def run_browser(command: list[str]) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)
