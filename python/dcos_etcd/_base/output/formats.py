"""Formats single values for people and for JSON: text without control characters, keys, sizes and models."""

import dataclasses
import re
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, cast
lazy import base64
lazy import json

from dcos_etcd import _core

format_size = _core.format_size

# Code points of the Unicode line and paragraph separators, and of the characters that change the text direction.
_INVISIBLE = (0x061C, 0x200E, 0x200F, *range(0x2028, 0x202F), *range(0x2066, 0x206A))
_CONTROL_ESCAPES = {
    **{code: f"\\x{code:02x}" for code in (*range(0x20), *range(0x7F, 0xA0)) if chr(code) not in "\t\n"},
    **{code: f"\\u{code:04x}" for code in _INVISIBLE},
}
_LINE_ESCAPES = {**_CONTROL_ESCAPES, ord("\n"): "\\n", ord("\t"): "\\t"}

_BASE64_PREFIX = "base64:"
# Matches one escape in the output of `escape_line`, for example `\n` or `\x1b`, or two backslashes.
_ESCAPE = re.compile(r"\\(?:[\\nt]|x[0-9a-f]{2}|u[0-9a-f]{4})")

# Maps model fields to the JSON keys of `etcdutl snapshot status`. All other keys are the names of the fields.
_ETCD_JSON_KEYS = {"total_key": "totalKey", "total_size": "totalSize"}


def escape_text(multiline_text: str) -> str:
    """Escape control characters and text direction marks, except line feeds and tabs."""
    return multiline_text if multiline_text.isprintable() else multiline_text.translate(_CONTROL_ESCAPES)


def escape_line(text: str) -> str:
    """Escape control characters and text direction marks, including line feeds and tabs."""
    return text if text.isprintable() else text.translate(_LINE_ESCAPES)


def escape_bytes(key_or_value: bytes) -> str:
    r"""Convert a key or value to one line of text. Different bytes always give different text.

    In UTF-8 text, only control characters are replaced by escapes such as `\x1b`. Bytes that are not UTF-8 text are
    written as `base64:` with their base64 encoding. Backslashes are doubled if they could be mistaken for escapes:
    if the text contains control characters, or if all its backslashes look like escapes.
    """
    try:
        text = key_or_value.decode()
    except UnicodeDecodeError:
        text = _BASE64_PREFIX
    if text.startswith(_BASE64_PREFIX):
        return encode_base64(key_or_value)
    escaped = escape_line(text)
    if "\\" in text and (escaped != text or "\\" not in _ESCAPE.sub("", text)):
        return escape_line(text.replace("\\", "\\\\"))
    return escaped


def encode_base64(key: bytes) -> str:
    return f"{_BASE64_PREFIX}{base64.b64encode(key).decode()}"


def is_base64(printed: bytes) -> bool:
    return printed.startswith(_BASE64_PREFIX.encode())


def unescape_bytes(printed: bytes) -> bytes | None:
    """Reverse `escape_bytes` or `encode_base64`. Return `None` if the text is the result for no other bytes."""

    def unescape(found: re.Match[str]) -> str:
        return {"\\": "\\", "n": "\n", "t": "\t"}.get(found[0][1]) or chr(int(found[0].lstrip("\\xu"), 16))

    try:
        text = printed.decode()
        if is_base64(printed):
            key = base64.b64decode(text.removeprefix(_BASE64_PREFIX))
            # An empty prefix would select all keys.
            return key if key and encode_base64(key) == text else None
        key = _ESCAPE.sub(unescape, text).encode()
    except ValueError:
        return None
    return key if key != printed and escape_bytes(key) == text else None


def format_count(count: int, noun: str) -> str:
    """Format a number of things, for example `1 member` or `3 members`."""
    return f"{count} {noun}{'s' if count != 1 else ''}"


def format_span(first: int, last: int) -> str:
    """Return revisions as `--revisions` takes them: `38-45`, or `38` for one."""
    return f"{first}" if first == last else f"{first}-{last}"


def format_large_count(count: int, noun: str) -> str:
    """Format a number of things with separators, for example `12,000 keys`."""
    return f"{count:,} {noun}{'s' if count != 1 else ''}"


def list_some(names: Sequence[str], limit: int = 10) -> str:
    """Join names with commas. Of a long list, the rest is only counted."""
    more = f" and {len(names) - limit:,} more" if len(names) > limit else ""
    return ", ".join(names[:limit]) + more


def format_time(time: datetime) -> str:
    """Format a time in UTC and in full seconds, as `--at` and `--since` accept it."""
    return f"{time.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"


def format_age(age: timedelta) -> str:
    """Format an age in its largest unit, for example `3 hours`."""
    return _core.format_age(max(0, int(age.total_seconds())))


def dump_json(document: Any) -> str:  # noqa: ANN401 - any JSON value or model
    """Write a document or a model as one line of JSON, with the same escapes as Go's encoder.

    Control characters and text direction marks are escaped too, so that they can't affect a terminal. The JSON value
    stays the same.
    """
    text = json.dumps(to_json_value(document), ensure_ascii=False, separators=(",", ":"))
    # Python represents invalid UTF-8 bytes in a path as lone surrogates. In JSON, lone surrogates must be escaped.
    return re.sub(
        "[<>&\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff]",
        lambda found: f"\\u{ord(found[0]):04x}",
        text,
    )


def to_json_value(value: Any) -> Any:  # noqa: ANN401 - any model or JSON value
    """Convert a model, or a dict or list with models, to dicts, lists, numbers and strings.

    A field `key` with bytes is written as text, or as `key_base64` if the bytes are not valid UTF-8. A field with the
    metadata `{"json": False}` is left out, and the properties that a model names in `_DERIVED` are added. Bytes in a
    list are written as by `escape_bytes`.
    """
    if dataclasses.is_dataclass(value):
        names = [field.name for field in dataclasses.fields(value) if field.metadata.get("json", True)]
        names += getattr(value, "_DERIVED", ())
        value = {_ETCD_JSON_KEYS.get(name, name): getattr(value, name) for name in names}
    elif hasattr(value, "_asdict"):
        value = value._asdict()
    if isinstance(value, dict):
        document: dict[str, Any] = {}
        for name, item in cast("dict[str, Any]", value).items():
            if isinstance(item, bytes):
                document |= _bytes_field(name, item)
            else:
                document[name] = to_json_value(item)
        return document
    if isinstance(value, tuple | list):
        return [to_json_value(item) for item in cast("list[Any]", value)]
    if isinstance(value, bytes):
        return escape_bytes(value)
    if isinstance(value, datetime):
        return value.isoformat().replace("+00:00", "Z")
    return str(value) if isinstance(value, Path) else value


def _bytes_field(field_name: str, content: bytes) -> dict[str, str]:
    try:
        return {field_name: content.decode()}
    except UnicodeDecodeError:
        return {f"{field_name}_base64": base64.b64encode(content).decode()}


def format_bytes(byte_count: int | None, *notes: str) -> str | None:
    """Format a size exactly and rounded, for example `20480 bytes (20 kB)`."""
    return None if byte_count is None else f"{byte_count} bytes ({', '.join([format_size(byte_count), *notes])})"
