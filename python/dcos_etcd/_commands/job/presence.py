"""Notices that the repository of a service has vanished, as it does when its disk is unmounted.

The next backup creates the repository again, and the new one passes every check. Only the service has seen both.
"""

from collections.abc import Mapping


class Presence:
    """What a service has seen of its repository."""

    def __init__(self) -> None:
        self._last: tuple[str, int] | None = None
        self._known: set[str] = set()
        self._own_since: set[str] = set()

    def find_loss(self, times: Mapping[str, int], new: str) -> str | None:
        """Describe what has vanished before the backup `new`. `times` has the time of each listed backup by its name.

        The loss of all backups lasts until one of them is back, because the next run would otherwise hide it.
        """
        self._own_since.add(new)
        loss = None
        if self._last is not None:
            name, time = self._last
            # Another job prunes a backup only after it has saved a later one.
            if not any(later >= time for other, later in times.items() if other not in self._own_since):
                if self._known.isdisjoint(times):
                    return (
                        f"{name} and all earlier backups have vanished, so the last backup has begun a new repository. "
                        "Check the mount or the bucket. If you have removed them on purpose, restart this service"
                    )
                loss = f"the previous backup {name} has vanished, and no job has pruned it: find out who deletes files"
        self._last = (new, times[new]) if new in times else None
        self._known, self._own_since = set(times), set()
        return loss
