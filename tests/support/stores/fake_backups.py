"""Writes the files of a repository by hand, with any time in their names."""

import json
from datetime import UTC, datetime, timedelta
from pathlib import Path


def format_time(time_or_age: datetime | timedelta) -> str:
    """Returns the time for a file name. The same age can result in different times, because the clock advances."""
    time = time_or_age if isinstance(time_or_age, datetime) else datetime.now(UTC) - time_or_age
    return f"{time:%Y%m%dT%H%M%SZ}"


def add_fake_backup(path: Path, age: datetime | timedelta, revision: int = 1, **manifest: object) -> str:
    """Adds a damaged backup with a manifest, and returns its name."""
    name = f"{format_time(age)}-r{revision}-4f2a9c"
    (path / "snapshots").mkdir(exist_ok=True)
    (path / "snapshots" / f"{name}.tar.zst").write_text("damaged")
    (path / "snapshots" / f"{name}.json").write_text(json.dumps({"archive_size": 0, **manifest}))
    return name


def add_drill_result(
    path: Path, age: timedelta, backup: str | None, failure: str | None, revision: int | None = None
) -> None:
    (path / "drills").mkdir(exist_ok=True)
    result = {"backup": backup, "revision": revision, "seconds": 1.5, "members": 3, "failure": failure}
    file_name = f"{format_time(age)}-83d10e.json"
    (path / "drills" / file_name).write_text(json.dumps(result))


def add_fake_changes(path: Path, age: datetime | timedelta, revisions: str, *, previous_id: int = 0) -> None:
    """Adds a change file for revisions such as `r5-r9`. It seems encrypted, so only its name is used."""
    (path / "changes").mkdir(exist_ok=True)
    time, file_id = format_time(age), len([*path.glob("changes/*.age")]) + 1
    (path / "changes" / f"{time}-{time}.{revisions}.{previous_id:016x}-{file_id:016x}.zst.age").write_bytes(bytes(500))
