# A tag such as v1.2.3 publishes a release. docs/development/releases.md lists the settings that this needs.
name: packages

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: 1.100.1
  IMAGE: ${{ vars.IMAGE }}

jobs:
  # The builds take about an hour, so a wrong tag or setting must fail before them.
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      registry: ${{ steps.settings.outputs.registry }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Check the tag and the settings
        id: settings
        run: |
          version=$(sed -n 's/^version = "\(.*\)"/\1/p' pyproject.toml)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::the tag is $GITHUB_REF_NAME, but this commit has the version $version"
            exit 1
          fi
          if ! [[ $IMAGE =~ ^[a-z0-9-]+\.[a-z0-9.:-]+/[a-z0-9._/-]+$ ]]; then
            echo "::error::set the repository variable IMAGE to REGISTRY/OWNER/dcos-etcd, in lower case and without a tag"
            exit 1
          fi
          echo "registry=${IMAGE%%/*}" >> "$GITHUB_OUTPUT"

  build:
    needs: check
    strategy:
      matrix:
        # Native machines, because the bundle's build runs its Python, and an emulated compiler would need hours.
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        id: python
        with:
          environment-name: python
          create-args: python=3.15
          init-shell: none
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: make dist-all bundle OTHER_TARGETS="$(uname -m)-unknown-linux-musl"
        env:
          PYTHON: ${{ steps.python.outputs.environment-path }}/bin/python
      - name: Run the bundle
        run: |
          tar --extract --file dist/*-linux-*.tar.xz --directory "$RUNNER_TEMP"
          env -i "$RUNNER_TEMP"/dcos-etcd-*/bin/dcos-etcdctl --version
      - name: Keep only one source package
        if: runner.arch != 'X64'
        run: rm dist/*.tar.gz
      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ runner.arch }}
          path: dist/
          if-no-files-found: error

  image:
    needs: check
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: make image
      - name: Run the saved archive
        run: |
          image=localhost/dcos-etcd:${GITHUB_REF_NAME#v}
          docker image rm "$image"
          docker load --input dist/*-image-*.tar
          docker run --rm "$image" --version
      - uses: actions/upload-artifact@v7
        with:
          name: image-${{ runner.arch }}
          path: dist/
          if-no-files-found: error

  # Nothing is published before all builds have passed. No job with a right to write runs the project's code.
  release:
    needs: [check, build, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          path: dist
          merge-multiple: true
      - name: Write the checksums
        working-directory: dist
        run: sha256sum dcos* > SHA256SUMS
      - uses: docker/login-action@v4
        with:
          registry: ${{ needs.check.outputs.registry }}
          username: ${{ vars.REGISTRY_USER || github.actor }}
          password: ${{ secrets.REGISTRY_TOKEN || secrets.GITHUB_TOKEN }}
      - name: Push the image for both architectures
        run: |
          version=${GITHUB_REF_NAME#v}
          for arch in x86_64 aarch64; do
            docker load --input "dist/dcos-etcd-$version-image-$arch.tar"
            docker tag "localhost/dcos-etcd:$version" "$IMAGE:$version-$arch"
            docker push "$IMAGE:$version-$arch"
          done
          docker buildx imagetools create --tag "$IMAGE:$version" "$IMAGE:$version-x86_64" "$IMAGE:$version-aarch64"
      - name: Publish the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          changelog=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md
          gh release create "$GITHUB_REF_NAME" dist/* --repo "$GITHUB_REPOSITORY" --verify-tag \
            --title "dcos-etcd ${GITHUB_REF_NAME#v}" \
            --notes "Read the [changelog]($changelog) before you upgrade. The image is \`$IMAGE:${GITHUB_REF_NAME#v}\`."

  # It comes last, because PyPI never accepts another file under a name that it has seen.
  pypi:
    needs: release
    if: vars.PUBLISH_TO_PYPI == 'true'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: pypi
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: packages-*
          path: dist
          merge-multiple: true
      - name: Leave out the bundles
        run: rm dist/*.tar.xz
      - uses: pypa/gh-action-pypi-publish@release/v1
