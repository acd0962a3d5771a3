"""Keeps the memory of a command flat that does several large jobs in one process."""

from contextlib import suppress


def tune_malloc() -> None:
    """Make glibc return the memory of each freed buffer of 512 KiB or more. Other C libraries do this by default.

    Otherwise, glibc keeps about 35 MB of freed buffers after the first backup.
    """
    mmap_threshold_option = -3  # M_MMAP_THRESHOLD in malloc.h
    with suppress(ImportError, AttributeError):
        import ctypes  # noqa: PLC0415 - some builds of Python lack it

        ctypes.CDLL(None).mallopt(mmap_threshold_option, 512 << 10)
