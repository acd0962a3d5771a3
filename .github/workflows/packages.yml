name: packages

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: 1.95.0

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: make dist-all bundle
      - uses: actions/upload-artifact@v4
        with:
          name: dcos-etcd-${{ github.ref_name }}
          path: dist/
          if-no-files-found: error

  image:
    strategy:
      matrix:
        # Native machines, because an emulated compiler would need hours.
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: make image
      - name: Run the saved archive
        run: |
          image=localhost/dcos-etcd:${GITHUB_REF_NAME#v}
          docker image rm "$image"
          docker load --input dist/*-image-*.tar
          docker run --rm "$image" --version
      - uses: actions/upload-artifact@v4
        with:
          name: dcos-etcd-${{ github.ref_name }}-image-${{ runner.arch }}
          path: dist/
          if-no-files-found: error
