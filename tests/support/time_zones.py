"""A time whose refusal shows that a package has the rules of a zone. It needs no backup."""

TWICE_IN_BERLIN = "2026-10-25 02:30 Europe/Berlin"
BERLIN_OFFSETS = "write 2026-10-25T02:30:00+02:00 or 2026-10-25T02:30:00+01:00"
