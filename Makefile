# All tools are installed in the virtual environment .venv in the checkout. Outside of it, only the caches of cargo and
# Go, and those of `make etcd-binaries` and `make machines` are used.

PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
TOOLS := $(VENV)/.stamp-tools
MODULE := $(VENV)/.stamp-module
DIST := dist/.stamp
CRATE := Cargo.toml Cargo.lock $(shell find src crates -name '*.rs' -o -name '*.txt' -o -name Cargo.toml 2>/dev/null)
PACKAGE := pyproject.toml $(shell find python -name '*.py')
SCRIPTS = $(shell grep -rlIE '^.!/.*[/ ](ba)?sh$$' --exclude='*.py' --exclude='*.rs' .ci deploy tests tools 2>/dev/null)
OTHER_TARGETS := $(filter-out $(shell uname -m)-unknown-linux-gnu, \
	x86_64-unknown-linux-gnu x86_64-unknown-linux-musl aarch64-unknown-linux-gnu aarch64-unknown-linux-musl)
# Directory of the CPython in the bundle and in the image. It must work at any path, as those of python-build-standalone
# and of conda-forge do.
CPYTHON ?= target/cpython
# Adds the commit to the packages, for `--version`.
MATURIN_BUILD := $(BIN)/python tools/build_backend.py $(BIN)/maturin build
MICROMAMBA := micromamba create --yes --quiet --channel conda-forge
# Options for pytest, as in `make py-test ARGS='-k matrix -x'`, or for the measurements, as in
# `make bench ARGS='--directory /mnt/scratch'`.
ARGS ?=
# Number of tests that run at the same time. Most tests wait for servers, so it can exceed the number of cores.
WORKERS ?= 3
# Seed of the property tests in Rust. It is fixed, so that each run of the tests has the same result.
export PROPTEST_RNG_SEED ?= 1
# Gives sets of strings the same order in each run.
export PYTHONHASHSEED ?= 1
# The backend in pyproject.toml wraps maturin.
export MATURIN_NO_MISSING_BUILD_BACKEND_WARNING := 1
# Run time of each target of `make fuzz`.
SECONDS ?= 60
# Number of rounds of `make campaign`.
ROUNDS ?= 150

# The build of etcd-client needs protoc, which a Python package provides.
export PATH := $(CURDIR)/$(BIN):$(PATH)

.DEFAULT_GOAL := help
.PHONY: help setup build demo test check check-rust check-python check-shell rust-test py-test machines campaign soak fuzz kubernetes-fields etcd-binaries bench bench-small bench-large bench-reading bench-kubernetes bench-loop bench-changes bench-log bench-salvage bench-recovery bench-libraries bench-stores docs dist dist-all bundle image test-wheels test-bundle test-portable test-stores test-kubernetes stored-cluster clean

help: ## Show this help
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "make %-15s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

setup: $(TOOLS) ## Install the development tools in .venv

$(TOOLS): pyproject.toml
	@$(PYTHON) -c 'import sys; sys.version_info >= (3, 10) or sys.exit("$(PYTHON) is older than 3.10: choose another one with make PYTHON=...")'
	$(PYTHON) -m venv $(VENV)
	$(BIN)/python -m pip install --quiet --upgrade 'pip>=25.1'
	$(BIN)/python -m pip install --quiet --group dev
	@touch $@

build: $(MODULE) ## Build the Rust module, and install the package in .venv as editable

$(MODULE): $(TOOLS) $(CRATE)
	PIP_QUIET=1 $(BIN)/maturin develop --release --quiet
	@touch $@

demo: $(MODULE) ## Back up, destroy and restore a real 3-member etcd on loopback, step by step
	$(BIN)/python demo/demo.py

test: ## Run all checks and tests, as CI does
	@tools/timed_make.sh build check rust-test py-test

check: $(MODULE) ## Check the formatting, lints, types and documentation
	$(MAKE) --no-print-directory --jobs=2 --output-sync=target check-rust check-python check-shell docs

# All workspaces use one profile and one directory, so that they share the dependencies that they have in common.
# `fuzz` builds the crate without features.
CLIPPY := cargo clippy --release --locked --all-targets --target-dir target

check-rust: $(TOOLS) ## Check the formatting, lints, dead code and doc links of Rust
	cargo fmt --all --check
	cargo fmt --check --manifest-path fuzz/Cargo.toml
	cargo fmt --check --manifest-path benches/libraries/Cargo.toml
	$(CLIPPY) --workspace --features python -- -D warnings
	cargo clippy --release --locked --lib --features python -- --cfg private_modules -D warnings
	$(CLIPPY) --manifest-path fuzz/Cargo.toml -- -D warnings
	$(CLIPPY) --manifest-path benches/libraries/Cargo.toml -- -D warnings
	RUSTDOCFLAGS='-D warnings' cargo doc --workspace --release --no-deps --document-private-items --features python

check-python: $(MODULE) ## Check the formatting, lints and types of Python, and the stub of the Rust module
	$(BIN)/ruff format --check
	$(BIN)/ruff check
	$(BIN)/mypy
	$(BIN)/python -m mypy.stubtest dcos_etcd._core

check-shell: $(TOOLS) ## Check the shell scripts
	$(BIN)/shellcheck $(SCRIPTS)

docs: $(MODULE) ## Build the documentation in target/docs. A warning is an error
	$(BIN)/sphinx-build --quiet -W --nitpicky --keep-going -b html -d target/doctrees docs target/docs

# The tests share the optimized dependencies of the module. Optimizing this crate too would take four more minutes, and
# the tests would not be faster.
rust-test: $(TOOLS) ## Run the Rust tests
	cargo test --workspace --release --config profile.release.package.dcos-etcd.opt-level=0 -- --test-threads=$(WORKERS)

# The etcd from PyPI is not enough: it can lose data, so each backup of it has a warning.
py-test: $(MODULE) target/old-pytest ## Run the Python tests in WORKERS processes. ARGS are arguments for pytest
	$(BIN)/python tools/etcd_binaries.py --any
	@tools/machine_images.sh || echo "The tests that need machines are skipped"
	$(BIN)/python -m pytest --numprocesses=$(WORKERS) $(ARGS)

# The oldest pytest that runs on Python 3.10. The plugin must not break the tests of its users.
target/old-pytest: | $(TOOLS)
	rm -rf $@.new
	$(BIN)/python -m pip install --quiet --no-warn-conflicts --target $@.new pytest==6.2.5 pluggy==0.13.1
	mv $@.new $@

machines: ## Build the Debian systems of the test machines in ~/.cache/dcos-etcd. Needs root
	tools/machine_images.sh

campaign: $(MODULE) etcd-binaries machines ## Run ROUNDS recoveries with two faults each. Needs root
	DCOS_ETCD_TEST_ROUNDS=$(ROUNDS) $(BIN)/python -m pytest --numprocesses=$(WORKERS) -rP $(ARGS) tests/recover/test_campaign.py

soak: $(MODULE) etcd-binaries ## Record and restore a failing cluster, and compare the results. ARGS='--help' lists the options
	PYTHONPATH=tests $(BIN)/python -m record.soak $(ARGS)

fuzz: $(MODULE) ## Run each fuzz target for SECONDS. ARGS are names of targets
	$(BIN)/python fuzz/run.py --seconds $(SECONDS) $(ARGS)

kubernetes-fields: ## Generate the table of the decoder from k8s.io/api, and test it with that module's samples. Needs Go
	go -C tools/kubernetes_fields run . > src/kubernetes/decode/fields.new
	mv src/kubernetes/decode/fields.new src/kubernetes/decode/fields.txt
	$(MAKE) --no-print-directory build
	$(BIN)/python tools/kubernetes_samples.py "$$(go -C tools/kubernetes_fields list -m -f '{{.Dir}}' k8s.io/api)"

# zig links against glibc 2.17, so that the wheel works on every distribution since CentOS 7.
dist: $(TOOLS) ## Build the wheel and the sdist in dist/, and check their files
	$(BIN)/python -m pip install --quiet --group dist
	rm -rf dist
	@# The files in the source package have an old time, so Cargo would reuse the project's code from the last build.
	cargo clean --quiet --release --target host-tuple --package dcos-etcd --package bbolt
	$(MATURIN_BUILD) --release --locked --zig --sdist --out dist
	@for python in python3.13t python3.14t; do ! command -v $$python >/dev/null \
		|| $(MATURIN_BUILD) --release --locked --zig --out dist --interpreter $$python || exit 1; done
	$(BIN)/python tools/distributions.py check
	@touch $(DIST)

$(DIST): $(CRATE) $(PACKAGE)
	$(MAKE) dist

dist-all: dist ## Build the wheels for glibc and musl on x86_64 and arm64. Takes 20 minutes
	rustup target add $(OTHER_TARGETS)
	@for target in $(OTHER_TARGETS); do \
		$(MATURIN_BUILD) --release --locked --zig --out dist --target $$target || exit 1; done
	$(BIN)/python tools/distributions.py check

bundle: $(DIST) $(CPYTHON) ## Build an archive with its own Python in dist/, for machines without Python
	$(BIN)/python tools/portable.py bundle $(CPYTHON)

image: $(DIST) $(CPYTHON) ## Build a container image in dist/. Needs buildah, and Debian or Ubuntu
	$(BIN)/python tools/portable.py image $(CPYTHON)

target/cpython:
	rm -rf $@.new
	$(MICROMAMBA) --prefix $(CURDIR)/$@.new --relocate-prefix /opt/dcos-etcd/python python=3.13
	mv $@.new $@

test-wheels: dist etcd-binaries ## Install the wheels and the sdist in clean environments, and test them
	$(BIN)/python tools/distributions.py test

test-bundle: bundle target/centos7 ## Build the bundle, and run it as on CentOS 7
	$(BIN)/python -m pytest $(ARGS) tests/project/check_portable.py -k 'not image'

test-portable: test-bundle image ## Also build the container image, and run it as in a cluster
	$(BIN)/python -m pytest $(ARGS) tests/project/check_portable.py -k image

target/centos7:
	rm -rf $@.new
	$(MICROMAMBA) --prefix $(CURDIR)/$@.new sysroot_linux-64=2.17 bash coreutils bubblewrap
	mv $@.new $@

# moto also stands in for Google Cloud Storage, whose XML API has the same requests and answers as S3.
test-stores: $(MODULE) target/stores ## Run the tests of object stores with MinIO and Azurite
	DCOS_ETCD_TEST_STORES='minio azurite moto_as_google_storage' \
		$(BIN)/python -m pytest -m any_store -k 'not directory' $(ARGS) tests/repository
	$(BIN)/python -m pytest tests/repository/check_object_stores.py

target/stores:
	rm -rf $@.new
	$(MICROMAMBA) --prefix $(CURDIR)/$@.new libfaketime minio-server nodejs
	PATH="$(CURDIR)/$@.new/bin:$$PATH" npm install --silent --no-audit --no-fund --prefix $@.new azurite@3.37.0
	mv $@.new $@

# One process, because all tests share one control plane.
test-kubernetes: $(MODULE) etcd-binaries target/kubernetes ## Run the tests that need a real Kubernetes control plane
	$(BIN)/python -m pytest $(ARGS) tests/kubernetes/check_*.py

stored-cluster: $(MODULE) etcd-binaries target/kubernetes ## Write the Kubernetes data in tests/kubernetes/stored again
	PYTHONPATH=tests $(BIN)/python -m support.kubernetes.control_plane.store

target/kubernetes:
	rm -rf $@.new
	$(MICROMAMBA) --prefix $(CURDIR)/$@.new kubernetes-server=1.34 kubernetes-client=1.34 kubernetes-helm=4 k9s=0.50
	mv $@.new $@

etcd-binaries: $(TOOLS) ## Download the etcd releases for the tests to ~/.cache/dcos-etcd
	$(BIN)/python tools/etcd_binaries.py

BENCH := PYTHONPATH=tests $(BIN)/python

bench: $(MODULE) etcd-binaries ## Compare backups and restores with those of etcdctl, etcdutl and cp. Needs zstd
	$(BENCH) benches/bench.py $(ARGS)

bench-small: $(MODULE) etcd-binaries ## Do the same with a tenth of the data
	$(BENCH) benches/bench.py --keys 50000 --rounds 2 $(ARGS)

bench-large: $(MODULE) etcd-binaries ## Measure memory and time with 8 GiB
	cargo build --release --quiet --no-default-features --example large_database
	$(BENCH) benches/memory.py $(ARGS)

bench-reading: $(MODULE) etcd-binaries ## Measure how fast Python reads the keys of a backup
	$(BENCH) benches/reading.py $(ARGS)

bench-kubernetes: $(MODULE) etcd-binaries target/kubernetes ## Measure `objects` and `revert` with many Kubernetes objects
	$(BENCH) benches/kubernetes_objects.py $(filter-out --repositories=%,$(ARGS))
	$(BENCH) benches/revert.py $(ARGS)

bench-loop: $(MODULE) etcd-binaries ## Measure delays of the event loop during each coroutine
	$(BENCH) benches/event_loop.py $(ARGS)

bench-stores: $(MODULE) etcd-binaries target/stores ## Compare S3 with the local disk, and measure encryption
	$(BENCH) benches/object_store.py $(ARGS)

bench-changes: $(MODULE) etcd-binaries ## Measure `record` and restores of recorded changes
	$(BENCH) benches/change_log.py $(ARGS)

bench-log: $(MODULE) etcd-binaries ## Measure `log` with a million recorded revisions
	$(BENCH) benches/find_change.py $(ARGS)

bench-salvage: $(MODULE) etcd-binaries ## Compare `--salvage` by a scan with a normal restore
	$(BENCH) benches/salvage.py $(ARGS)

bench-recovery: $(MODULE) etcd-binaries machines ## Measure the time without service during `recover`. Needs root
	$(BENCH) benches/recovery.py $(ARGS)

bench-libraries: $(TOOLS) ## Compare codecs and checksums on the database in FILE
	cargo run --release --quiet --target-dir target --manifest-path benches/libraries/Cargo.toml -- $(FILE)

clean: ## Delete all build files. The downloaded etcd releases are kept
	rm -rf $(VENV) target fuzz/target fuzz/corpus fuzz/findings dist .mypy_cache .pytest_cache .ruff_cache .hypothesis
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
	find python -name '*.so' -delete
