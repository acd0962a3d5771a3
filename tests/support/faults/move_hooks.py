"""Hooks of a restore that fail."""


class HookError(Exception):
    pass


class FailingHooks:
    """Hooks that raise `HookError` before or after the swap."""

    def __init__(self, moment: str) -> None:
        self.moment = moment

    def on_before_move(self) -> None:
        if self.moment == "before":
            raise HookError

    def on_after_move(self) -> None:
        if self.moment == "after":
            raise HookError
