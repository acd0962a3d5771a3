"""Writes the files of a repository by hand, with any time in their names."""

import json
from datetime import datetime, timedelta, timezone
from pathlib import Path


def format_time(time_or_age: datetime | timedelta) -> str:
    """Returns the time for a file name. The same age can result in different times, because the clock advances."""
    time = time_or_age if isinstance(time_or_age, datetime) else datetime.now(timezone.utc) - time_or_age
    return f"{time:%Y%m%dT%H%M%SZ}"


def add_fake_backup(path: Path, age: datetime | timedelta, revision: int = 1) -> str:
    """Adds a damaged backup with a manifest, and returns its name."""
    name = f"{format_time(age)}-r{revision}-4f2a9c"
    (path / "snapshots").mkdir(exist_ok=True)
    (path / "snapshots" / f"{name}.tar.zst").write_text("damaged")
    (path / "snapshots" / f"{name}.json").write_text('{"archive_size": 0}')
    return name


def add_drill_result(path: Path, age: timedelta, backup: str, failure: str | None) -> None:
    (path / "drills").mkdir(exist_ok=True)
    result = {"backup": backup, "seconds": 1.5, "members": 3, "failure": failure}
    file_name = f"{format_time(age)}-83d10e.json"
    (path / "drills" / file_name).write_text(json.dumps(result))
