name: test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    # Advisories appear without a commit.
    - cron: "17 5 * * 1"

permissions:
  contents: read

env:
  # Each warning is an error, so a new clippy must not arrive by itself.
  RUSTUP_TOOLCHAIN: 1.95.0

jobs:
  make:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        goals: [check, test test-versions, test-safeguards, check-supply audit]
    steps:
      - uses: actions/checkout@v5
        with:
          # The tests compare the public names with those of the releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - run: make ${{ matrix.goals }}
