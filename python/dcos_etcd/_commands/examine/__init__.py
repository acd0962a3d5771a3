"""The part of `diagnostic` that looks at the member of this machine."""
