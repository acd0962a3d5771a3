# The dcos-etcd image. Its build needs nothing but Docker:
#
#     docker build --tag localhost/dcos-etcd:0.9.0 .
#
# It uses no feature of BuildKit, because the Docker packages of some distributions lack Buildx.

# To use a mirror, set these with --build-arg.
ARG RUST_IMAGE=docker.io/library/rust:1.100-slim-trixie
ARG PYTHON_IMAGE=docker.io/library/python:3.15-slim-trixie

FROM ${RUST_IMAGE} AS rust

FROM ${PYTHON_IMAGE} AS compiler
RUN apt-get update && apt-get install --yes --no-install-recommends gcc libc6-dev make
COPY --from=rust /usr/local/cargo /usr/local/cargo
COPY --from=rust /usr/local/rustup /usr/local/rustup
ENV CARGO_HOME=/usr/local/cargo RUSTUP_HOME=/usr/local/rustup PATH=/usr/local/cargo/bin:$PATH
WORKDIR /source
COPY . .
RUN make image-wheels && mv target/image-wheels /wheels && rm -r target

# The tests replace this stage by a development build, with --build-context.
FROM scratch AS wheels
COPY --from=compiler /wheels /

FROM ${PYTHON_IMAGE} AS installer
COPY --from=wheels / /wheels
RUN python3 -m pip install --no-index --root-user-action=ignore --root /installed /wheels/*.whl
# For `--version`. The build can't ask git, because `.git` is left out of its context.
ARG COMMIT=
RUN cd /installed/usr/local/lib/python3.*/site-packages && echo "$COMMIT" > dcos_etcd/commit.txt

FROM ${PYTHON_IMAGE}
# The base image has no bytecode, and the user can't write any, so each command would compile its modules again.
RUN python3 -m compileall -q -x '/(idlelib|site-packages|test|tkinter)/' /usr/local/lib/python3.*/
COPY --from=installer /installed /
# Released manifests rely on this path of Python, on the user, and on the entry point.
RUN ln -s /usr/local/bin/python3 /usr/bin/python3 && install -d -o 65532 -g 65532 /data
USER 65532:65532
WORKDIR /data
ENTRYPOINT ["/usr/bin/python3", "-I", "-m", "dcos_etcd"]
