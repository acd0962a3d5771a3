name: test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      goals:
        description: The goals of the Makefile to run, instead of those that each change must pass
        type: string
        required: true

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    # GitHub ends a job after 360 minutes.
    timeout-minutes: ${{ inputs.goals && 330 || 90 }}
    # `.ci/run` needs root on Debian.
    container:
      # Each warning is an error, so a new clippy must not arrive by itself.
      image: rust:1.100.1-bookworm
      # The test machines make namespaces, cgroups and mounts, and leave orphans for the first process to reap.
      options: --privileged --init
      # The machines' overlay mounts need a plain file system below them.
      volumes: [/tmp]
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - uses: mamba-org/setup-micromamba@v3
        id: python
        with:
          environment-name: python
          create-args: python=3.15
          init-shell: none
      - name: Run .ci/run
        shell: bash
        env:
          PYTHON: ${{ steps.python.outputs.environment-path }}/bin/python
          GOALS: ${{ inputs.goals }}
        run: |
          read -ra goals <<< "$GOALS"
          .ci/run "${goals[@]}"
