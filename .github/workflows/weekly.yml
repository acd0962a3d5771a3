# All tests, the long campaign, and `audit`, because advisories appear without a commit.
name: weekly

on:
  schedule:
    - cron: "17 5 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  goals:
    strategy:
      fail-fast: false
      matrix:
        goals:
          - check-supply audit
          - test-all
          - campaign
    uses: ./.github/workflows/test.yml
    with:
      goals: ${{ matrix.goals }}
