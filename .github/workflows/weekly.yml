# The goals of `make test-all` that no push runs, and `audit`, because advisories appear without a commit.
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
        # A job has 6 hours and 14 GB of disk. Goals share one only if they are short, or need the same build.
        goals:
          - check-supply audit
          - test-versions test-long
          - test-integrations test-stores
          - test-kubernetes
          - test-root test-client test-patroni
          - test-machines
          - test-image test-containers
          - test-kubeadm
          - test-total-loss
          - campaign
          - test-wheels test-bundle
          - test-arm64
    uses: ./.github/workflows/test.yml
    with:
      goals: ${{ matrix.goals }}
