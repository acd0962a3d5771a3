"""Imports pandas, which is optional and slow to import."""

from importlib import import_module
from typing import Any

from dcos_etcd.exceptions import MissingDependencyError


def import_pandas() -> Any:  # noqa: ANN401 - pandas has no types
    try:
        return import_module("pandas")
    except ImportError:
        raise MissingDependencyError(
            "to_pandas() needs pandas: pip install pandas", package="pandas", extra="notebook"
        ) from None
