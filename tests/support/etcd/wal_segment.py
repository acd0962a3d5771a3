"""Damages the write-ahead log of a member as a power failure does."""

from __future__ import annotations

from pathlib import Path

SECTOR = 512
WORD = 8
_LENGTH = (1 << 56) - 1


def find_frames(content: bytes) -> list[tuple[int, int]]:
    """Returns the offset and the length of each frame. The length includes the length word."""
    frames, end = [], 0
    while word := int.from_bytes(content[end : end + WORD], "little"):
        length = WORD + -(-(word & _LENGTH) // WORD) * WORD
        frames.append((end, length))
        end += length
    return frames


class WalSegment:
    """The newest segment file of a member's WAL."""

    def __init__(self, data_dir: Path) -> None:
        self.path = max((data_dir / "member/wal").glob("*.wal"))
        self.frames = find_frames(self.path.read_bytes())
        self.end = sum(length for _, length in self.frames)

    def find_large_frames(self) -> list[int]:
        """Returns the indexes of the frames that span several disk sectors."""
        return [index for index, (_, length) in enumerate(self.frames) if length > 4 * SECTOR]

    def write(self, offset: int, data: bytes) -> None:
        with self.path.open("r+b") as file:
            file.seek(offset)
            file.write(data)

    def read(self, offset: int, length: int) -> bytes:
        with self.path.open("rb") as file:
            file.seek(offset)
            return file.read(length)

    def append_torn_record(self) -> int:
        """Appends the first sectors of a record, as after a power failure during a write. Returns their offset."""
        offset, length = max(self.frames, key=lambda frame: frame[1])
        written = SECTOR - self.end % SECTOR + SECTOR
        assert length > written + SECTOR
        self.write(self.end, self.read(offset, written))
        return self.end

    def zero_sector(self, frame: int) -> int:
        """Overwrites one sector inside a frame with zeros. Returns the offset of the frame."""
        offset, length = self.frames[frame]
        sector = -(-(offset + WORD) // SECTOR) * SECTOR
        assert sector + SECTOR <= offset + length
        self.write(sector, bytes(SECTOR))
        return offset

    def zero_frames_from(self, frame: int) -> None:
        """Overwrites a frame and everything after it with zeros."""
        offset, _ = self.frames[frame]
        self.write(offset, bytes(self.end - offset))
