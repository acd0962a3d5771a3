# All tools are installed in the virtual environment .venv in the checkout. Outside of it, only the caches of cargo and
# Go, and those of `make etcd-binaries` and `make machines` are used.

PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
BUILDER := $(VENV)/.stamp-builder
TESTERS := $(VENV)/.stamp-testers
TOOLS := $(VENV)/.stamp-tools
# The environment has one of two builds of the module, so each of these stamps deletes the other.
MODULE := $(VENV)/.stamp-dev
RELEASE_MODULE := $(VENV)/.stamp-release
CONSTRAINTS := tools/constraints.txt
PIP_INSTALL := $(BIN)/python -m pip install --quiet --constraint $(CONSTRAINTS)
CARGO_ABOUT := target/cargo-about/bin/cargo-about
DIST := dist/.stamp
CRATE := .cargo/config.toml Cargo.toml Cargo.lock $(shell find src crates -name '*.rs' -o -name '*.txt' -o -name Cargo.toml 2>/dev/null)
PACKAGE := pyproject.toml $(shell find python -name '*.py')
SCRIPTS = $(shell grep -rlIE '^.!/.*[/ ](ba)?sh$$' --exclude='*.py' --exclude='*.rs' .ci deploy tests tools 2>/dev/null)
OTHER_TARGETS := $(filter-out $(shell uname -m)-unknown-linux-gnu, \
	x86_64-unknown-linux-gnu x86_64-unknown-linux-musl aarch64-unknown-linux-gnu aarch64-unknown-linux-musl)
# Directory of the CPython in the bundle. It must work at any path, as those of python-build-standalone and of
# conda-forge do.
CPYTHON ?= target/cpython
DOCKER ?= docker
VERSION = $(shell sed -n 's/^version = "\(.*\)"/\1/p' pyproject.toml)
COMMIT = $(shell git describe --always --dirty --abbrev=10 --exclude='*' 2>/dev/null)
IMAGE_NAME = localhost/dcos-etcd:$(VERSION)
# The architecture of the image. macOS has another name for aarch64.
IMAGE_ARCH = $(subst arm64,aarch64,$(shell uname -m))
IMAGE_FILE = dist/dcos-etcd-$(VERSION)-image-$(IMAGE_ARCH).tar
WHEEL_PROFILE := dist
# The tests build an image, unless they are given the archive of one.
TEST_IMAGE := $(if $(DCOS_ETCD_TEST_IMAGE),,trial-image)
# Adds the commit to the packages, for `--version`.
MATURIN_BUILD := $(BIN)/python tools/build_backend.py $(BIN)/maturin build
MICROMAMBA := micromamba create --yes --quiet --channel conda-forge
# Options for pytest, as in `make test-all ARGS='-k matrix -x'`, or for the measurements, as in
# `make bench ARGS='--directory /mnt/scratch'`.
ARGS ?=
# Markers that choose a part of `make test-all`, as in `MARK='stores and not slow'`. tests/README.md lists them.
MARK ?=
# Number of tests that run at the same time. Most tests wait for servers, so it can exceed the number of cores.
WORKERS ?= 3
# With NO_SKIPS=1, a test that would be skipped fails, and so does a release of etcd that can't be installed.
STRICT := $(if $(NO_SKIPS),-p no_skips)
PYTEST := $(BIN)/python -m pytest $(STRICT)
RUN_TESTS := $(PYTEST) --numprocesses=$(WORKERS) --install
# Seed of the property tests in Rust. It is fixed, so that each run of the tests has the same result.
export PROPTEST_RNG_SEED ?= 1
# Gives sets of strings the same order in each run.
export PYTHONHASHSEED ?= 1
# The backend in pyproject.toml wraps maturin.
export MATURIN_NO_MISSING_BUILD_BACKEND_WARNING := 1
# Run time of each target of `make fuzz`.
SECONDS ?= 60
COLD_BUILD := about 5 minutes on two cores the first time
# Number of rounds of `make campaign`.
ROUNDS ?= 150

# The build of etcd-client needs protoc, which a Python package provides.
export PATH := $(CURDIR)/$(BIN):$(PATH)

.DEFAULT_GOAL := help
# Each goal whose name has only letters and dashes.
.PHONY: $(shell sed -n 's/^\([a-z-]*\):.*/\1/p' Makefile)

##@ Start here

demo: $(MODULE) ## Back up, destroy and restore a real etcd cluster
	@echo "==> Running the demo: less than a minute"
	@$(BIN)/python demo/demo.py

# The other releases are hidden, so that a test which needs one can't pass only where it happens to be installed.
test: $(TESTERS) $(MODULE) any-etcd rust-binaries ## Test every command against a real etcd. Needs no root
	@etcd=$$($(BIN)/python -c 'from dcos_etcd.testing import EtcdBinaries; print(EtcdBinaries.find().etcd.parent)') && \
		echo "==> Running the tests of Rust and Python with $$etcd/etcd" && \
		DCOS_ETCD_BINARIES=$$etcd DCOS_ETCD_BIN=$$etcd $(RUN_TESTS) -m 'not extra and not slow' $(ARGS)

check: $(TOOLS) $(MODULE) ## Check the formatting, lints, types and documentation
	$(MAKE) --no-print-directory --jobs=2 --output-sync=target check-rust check-python check-shell docs

build: $(MODULE) ## Install a development build as .venv/bin/dcos-etcdctl

clean: ## Delete all build files, but not the downloaded etcd
	rm -rf $(VENV) target fuzz/target fuzz/corpus fuzz/findings dist LICENSE-* .mypy_cache .pytest_cache .ruff_cache .hypothesis
	find . -name __pycache__ -type d -prune -exec rm -rf {} +
	find python -name '*.so' -delete

# The goals of `make help`, which must fit one screen.
MAIN_GOALS := demo|test|check|build|clean|test-ci|test-all|dist|bundle|image|bench
LIST_GOALS = awk -F ':.*\#\# ' '/^\#\#@ / { title = gap substr($$0, 5) "\n" } \
	/^($(1)):.*\#\# / { printf "%s  make %-$(2)s %s\n", title, $$1, $$2; title = ""; gap = "\n" }' $(MAKEFILE_LIST)

help:
	@$(call LIST_GOALS,$(MAIN_GOALS),10)
	@printf '\nmake help-all lists all goals. tests/README.md explains the tests.\n'

help-all:
	@$(call LIST_GOALS,[a-z-]+,21)

##@ While you work

# Both workspaces use one profile and one directory, so that they share the dependencies that they have in common.
# `fuzz` builds the crate without features.
CLIPPY := cargo clippy --locked --all-targets --target-dir target

# With other values than those of maturin, PyO3 would be compiled again for each check, and again for the next build.
check-rust: export PYO3_BUILD_EXTENSION_MODULE = 1
check-rust: export PYO3_CONFIG_FILE = $(abspath $(shell ls -t target/maturin/pyo3-config-*.txt | head -n 1))

check-rust: $(MODULE) ## Check the formatting, lints, dead code and doc links of Rust
	cargo fmt --all --check
	$(CLIPPY) --workspace --features python,bench -- -D warnings
	cargo fmt --check --manifest-path fuzz/Cargo.toml
	cargo clippy --locked --lib --features python -- --cfg private_modules -D warnings
	$(CLIPPY) --manifest-path fuzz/Cargo.toml -- -D warnings
	RUSTDOCFLAGS='-D warnings' cargo doc --workspace --no-deps --document-private-items --features python

check-python: $(TOOLS) $(MODULE) ## Check the formatting, lints and types of Python, and the stub of the Rust module
	$(BIN)/ruff format --check
	$(BIN)/ruff check
	$(BIN)/mypy
	@# It has the name of the package, so it needs a run of its own.
	$(BIN)/mypy --cache-dir=.mypy_cache/client client/dcos_etcd.py
	$(BIN)/python -m mypy.stubtest dcos_etcd._core

check-shell: $(TOOLS) ## Check the shell scripts
	$(BIN)/shellcheck $(SCRIPTS)

# The build runs the notebooks, which start etcd.
docs: $(TOOLS) $(MODULE) any-etcd ## Build the documentation in target/docs. A warning is an error
	$(BIN)/sphinx-build --quiet -W --nitpicky --keep-going -b html -d target/doctrees docs target/docs

build-release: $(RELEASE_MODULE) ## Install an optimized build in .venv, as each benchmark does

##@ More tests

test-ci: $(TOOLS) $(MODULE) etcd-binaries rust-binaries ## Run what CI adds to `make test`. Needs root
	$(RUN_TESTS) -m 'extra and not slow' $(ARGS)

# ARGS choose the tests that an engineer works on, so those run each time.
test-all: $(TOOLS) $(MODULE) etcd-binaries rust-binaries ## Run every test, or those of MARK or ARGS. Goes on after an interruption
	$(RUN_TESTS) -m '$(MARK)' $(or $(ARGS),--resume)

soak: $(TOOLS) $(MODULE) etcd-binaries ## Record and restore a failing cluster, and compare the results. ARGS='--help' lists the options
	PYTHONPATH=tests $(BIN)/python -m record.soak $(ARGS)

fuzz: $(TOOLS) $(MODULE) ## Run each fuzz target for SECONDS. ARGS are names of targets
	$(BIN)/python fuzz/run.py --seconds $(SECONDS) $(ARGS)

mutants: $(TOOLS) $(MODULE) etcd-binaries target/kubernetes target/cargo-mutants target/cosmic-ray ## Break safeguards at random for 30 minutes, and list what no test notices
	$(BIN)/python tools/mutants.py $(ARGS)

campaign: $(TOOLS) $(MODULE) etcd-binaries ## Run ROUNDS recoveries and ROUNDS repairs, with random faults. Needs root
	DCOS_ETCD_TEST_ROUNDS=$(ROUNDS) $(PYTEST) --install -rP $(ARGS) tests/recover/test_campaign.py

##@ Packages

# zig links against glibc 2.17, so that the wheel works on every distribution since CentOS 7.
dist: $(BUILDER) LICENSE-crates.txt ## Build the wheel and the sdist in dist/, and check their files
	$(PIP_INSTALL) --group dist
	rm -f $(DIST) dist/dcos_etcd-* dist/dcos-etcd-*-linux-*
	@# The files in the source package have an old time, so Cargo would reuse the project's code from the last build.
	cargo clean --quiet --profile dist --target host-tuple --package dcos-etcd --package bbolt
	$(MATURIN_BUILD) --profile dist --locked --zig --sdist --out dist --target-dir $(CURDIR)/target
	@! command -v python3.15t >/dev/null || $(MATURIN_BUILD) --profile dist --locked --zig --out dist --interpreter python3.15t
	$(BIN)/python tools/distributions.py check
	@touch $(DIST)

$(DIST): $(CRATE) $(PACKAGE)
	$(MAKE) dist

LICENSE-crates.txt: Cargo.lock deny.toml tools/licenses.py | $(BUILDER) $(CARGO_ABOUT)
	$(BIN)/python tools/licenses.py $(CARGO_ABOUT)

dist-all: dist ## Build the wheels for glibc and musl on x86_64 and arm64. Compiles four times
	rustup target add $(OTHER_TARGETS)
	@for target in $(OTHER_TARGETS); do \
		$(MATURIN_BUILD) --profile dist --locked --zig --out dist --target $$target || exit 1; done
	$(BIN)/python tools/distributions.py check

bundle: $(DIST) $(CPYTHON) ## Build an archive with its own Python in dist/, for servers
	$(BIN)/python tools/portable.py bundle $(CPYTHON)

# This goal also runs on macOS, so it uses neither Python nor Rust.
image: ## Build the container image in dist/. Needs only Docker
	$(DOCKER) build --platform linux/$(IMAGE_ARCH) --tag $(IMAGE_NAME) --build-arg COMMIT=$(COMMIT) $(ARGS) .
	mkdir -p $(dir $(IMAGE_FILE))
	$(DOCKER) save $(IMAGE_NAME) > $(IMAGE_FILE).new
	mv $(IMAGE_FILE).new $(IMAGE_FILE)

# What the Dockerfile installs.
image-wheels: $(BUILDER) LICENSE-crates.txt
	rm -rf target/$@
	$(MATURIN_BUILD) --locked --profile $(WHEEL_PROFILE) --compatibility linux --out target/$@
	$(BIN)/python -m pip download --quiet --constraint $(CONSTRAINTS) --dest target/$@ "$$(ls target/$@/*.whl)[completion]"

# Installs the wheel for ARM64 into an emulated Python. WHEEL_PROFILE=dev builds faster.
arm64-wheel: $(BUILDER) target/arm64-python LICENSE-crates.txt
	@command -v qemu-aarch64 > /dev/null || { echo "qemu-aarch64 is missing: install the package qemu-user" >&2; exit 1; }
	rustup target add aarch64-unknown-linux-gnu
	$(PIP_INSTALL) --group dist
	rm -rf target/arm64/wheel
	$(MATURIN_BUILD) --profile $(WHEEL_PROFILE) --locked --zig \
		--target aarch64-unknown-linux-gnu --target-dir target/arm64 --out target/arm64/wheel
	$(PIP_INSTALL) --upgrade --only-binary=:all: --platform manylinux2014_aarch64 --python-version 3.15 \
		--target target/arm64-python/lib/python3.15/site-packages target/arm64/wheel/*.whl pytest pytest-timeout trustme

##@ Dependencies and generated files

check-supply: target/auditors ## Check the licenses and sources of the crates, and the workflows
	target/auditors/bin/cargo-deny --locked check licenses sources
	target/auditors/bin/actionlint

audit: target/auditors ## Compare the crates with the RustSec advisories. Needs the internet
	target/auditors/bin/cargo-deny --locked check advisories

# It does not depend on the installed groups, which can't be installed while the lock contradicts them.
lock: ## Pin the Python tools in tools/constraints.txt. ARGS=--upgrade takes the newest
	$(PYTHON) -m venv target/uv
	target/uv/bin/python -m pip install --quiet --constraint $(CONSTRAINTS) uv
	target/uv/bin/uv pip compile --quiet --universal --python-version=3.15 --no-annotate \
		--custom-compile-command='make lock' --group dev --group dist --group lock --output-file=$(CONSTRAINTS) $(ARGS)

# One process, because several tests write into the same page.
examples: $(TOOLS) $(MODULE) etcd-binaries machines target/stores ## Write the output of real runs into the manual. Needs root
	DCOS_ETCD_UPDATE_DOCS=1 $(PYTEST) $(ARGS) tests/docs/test_docs.py tests/repository/test_protection.py \
		tests/docs/test_machine_examples.py

kubernetes-fields: ## Generate the table of Kubernetes fields from k8s.io/api, and test it with that module's samples. Needs Go
	go -C tools/kubernetes_fields run . > src/kubernetes/decode/fields.new
	mv src/kubernetes/decode/fields.new src/kubernetes/decode/fields.txt
	$(MAKE) --no-print-directory build
	$(BIN)/python tools/kubernetes_samples.py "$$(go -C tools/kubernetes_fields list -m -f '{{.Dir}}' k8s.io/api)"

stored-cluster: $(TOOLS) $(MODULE) etcd-binaries target/kubernetes ## Write the Kubernetes data in tests/kubernetes/stored again
	PYTHONPATH=tests $(BIN)/python -m support.kubernetes.control_plane.store

##@ Benchmarks

# Each benchmark is a program in benches/, and some need more than etcd. A `copy.py` would hide Python's module.
NAME := bench
BENCHMARKS := bench change_log compose control_plane copy distance event_loop find_change job memory object_store \
	old_python overview recovery revert salvage upkeep wide
NEEDS_change_log := target/stores
NEEDS_compose := nodes target/docker $(TEST_IMAGE)
NEEDS_control_plane := nodes target/kubernetes
NEEDS_copy := target/stores
NEEDS_distance := machines target/stores
NEEDS_memory := large-database
NEEDS_object_store := target/stores
NEEDS_old_python := trial-bundle target/python36
NEEDS_overview := target/stores
NEEDS_recovery := machines
NEEDS_revert := target/kubernetes
NEEDS_wide := target/kubernetes

ifeq ($(filter $(NAME),$(BENCHMARKS)),)
$(error there is no benchmark '$(NAME)'; set NAME to one of: $(BENCHMARKS))
endif

bench: $(TOOLS) $(RELEASE_MODULE) etcd-binaries $(NEEDS_$(NAME)) ## Compare with etcd's tools, or run the benchmark NAME
	@# pip compiles an installed package too. With PYTHONDONTWRITEBYTECODE, each measured command would do it again.
	@$(BIN)/python -m compileall -q python
	PYTHONPATH=tests $(BIN)/python benches/$(patsubst copy,second_copy,$(NAME)).py $(ARGS)

large-database:
	cargo build --release --quiet --no-default-features --example large_database

##@ Set-up, which the other goals do by themselves

setup: $(TOOLS) ## Install the development tools in .venv

$(BUILDER): pyproject.toml $(CONSTRAINTS)
	@$(PYTHON) -c 'import sys; sys.version_info >= (3, 15) or sys.exit("$(PYTHON) is older than 3.15: choose another one with make PYTHON=...")'
	@$(PYTHON) tools/build_backend.py
	@command -v cargo > /dev/null || { echo "Rust is missing: install it from https://rustup.rs" >&2; exit 1; }
	@command -v $(CC) > /dev/null || { echo "a C compiler is missing: install gcc or clang" >&2; exit 1; }
	@echo "==> Installing the build tools in $(VENV): a few seconds. Then the Rust core is compiled: $(COLD_BUILD)"
	@$(PYTHON) -m venv $(VENV)
	@$(PIP_INSTALL) pip
	@$(PIP_INSTALL) --group build
	@touch $@

$(TESTERS): $(BUILDER) tools/refusals/refusal_log.pth
	@echo "==> Installing the packages for the tests in $(VENV): less than a minute"
	@$(PIP_INSTALL) --group test
	@cp tools/refusals/refusal_log.pth "$$($(BIN)/python -c 'import sysconfig; print(sysconfig.get_path("purelib"))')"
	@touch $@

$(TOOLS): $(TESTERS)
	@echo "==> Installing the tools for checks and further tests in $(VENV): about a minute"
	@$(PIP_INSTALL) --group dev
	@touch $@

# Without a group, maturin would install all development tools. Its --quiet does not reach the download of the crates.
DEVELOP := CARGO_TERM_QUIET=true PIP_QUIET=1 $(BIN)/maturin develop --quiet --group build

$(MODULE): $(BUILDER) $(CRATE)
	@echo "==> Compiling the Rust core for development: $(COLD_BUILD), and seconds after an edit"
	@rm -f $(RELEASE_MODULE)
	@$(DEVELOP)
	@touch $@

$(RELEASE_MODULE): $(BUILDER) $(CRATE)
	@echo "==> Compiling the Rust core with optimization: some minutes, also after an edit"
	@rm -f $(MODULE)
	@$(DEVELOP) --release
	@touch $@

# The etcd from PyPI is not enough: it can lose data, so each backup of it has a warning.
any-etcd: $(BUILDER)
	@$(BIN)/python tools/etcd_binaries.py --any

etcd-binaries: $(BUILDER) ## Download the etcd releases for the tests to ~/.cache/dcos-etcd
	@$(PIP_INSTALL) --group etcd
	$(BIN)/python tools/etcd_binaries.py $(if $(NO_SKIPS),--require-all)

machines: ## Build the Debian systems of the test machines in ~/.cache/dcos-etcd. Needs root
	tools/machine_images.sh

nodes: machines
	tools/machine_images.sh node

rust-binaries: $(BUILDER)
	@echo "==> Compiling the Rust tests: some minutes the first time"
	@cargo test --workspace --tests --no-run --quiet

any-image: $(TEST_IMAGE)

# A bundle in target/bundle, with the module that is installed in .venv.
trial-bundle: $(BUILDER) $(CPYTHON)
	$(BIN)/python tools/portable.py trial $(CPYTHON)

# The image in target/image.tar. Only a benchmark waits for an optimized build.
trial-image: WHEEL_PROFILE := $(if $(filter bench,$(MAKECMDGOALS)),release,dev)
trial-image: $(TOOLS) image-wheels nodes target/docker $(CPYTHON)
	tools/machine_images.sh slim
	PYTHONPATH=tests $(BIN)/python -m support.machines.containers.trial_image $(CPYTHON)

# Without the variable, micromamba would choose packages for the glibc of this machine, and not for that of CentOS 7.
target/cpython:
	rm -rf $@.new
	CONDA_OVERRIDE_GLIBC=2.17 $(MICROMAMBA) --prefix $(CURDIR)/$@.new --relocate-prefix /opt/dcos-etcd/python python=3.15
	mv $@.new $@

# The Python and the pytest of DC/OS.
target/python36:
	rm -rf $@
	$(MICROMAMBA) --prefix $(CURDIR)/$@ python=3.6 pytest=4.4 'more-itertools<9' || { rm -rf $@; false; }

# The newest Python that needs the client module.
target/python314:
	rm -rf $@
	$(MICROMAMBA) --prefix $(CURDIR)/$@ python=3.14 pytest || { rm -rf $@; false; }

target/centos7:
	rm -rf $@.new
	$(MICROMAMBA) --prefix $(CURDIR)/$@.new sysroot_linux-64=2.17 bash coreutils bubblewrap
	mv $@.new $@

target/arm64-python:
	rm -rf $@
	$(MICROMAMBA) --prefix $(CURDIR)/$@ --platform linux-aarch64 python=3.15 sysroot_linux-aarch64=2.17 || { rm -rf $@; false; }

target/docker: tools/docker_programs.sh
	rm -rf $@
	tools/docker_programs.sh $@
	@touch $@

# A directory without rclone is installed again.
.PHONY: $(if $(wildcard target/stores/bin/rclone),,target/stores)
target/stores:
	rm -rf $@ $@.new
	$(MICROMAMBA) --prefix $(CURDIR)/$@.new libfaketime minio-server nodejs rclone
	PATH="$(CURDIR)/$@.new/bin:$$PATH" npm install --silent --no-audit --no-fund --prefix $@.new azurite@3.37.0
	mv $@.new $@

target/patroni:
	rm -rf $@
	$(MICROMAMBA) --prefix $(CURDIR)/$@ 'postgresql=17' 'python=3.12' pip psycopg2 && \
		$@/bin/python -m pip install --quiet --root-user-action=ignore 'patroni[etcd3]==4.1.*' || { rm -rf $@; false; }

target/kubernetes:
	rm -rf $@.new
	$(MICROMAMBA) --prefix $(CURDIR)/$@.new kubernetes-server=1.34 kubernetes-client=1.34 kubernetes-helm=4 k9s=0.50
	mv $@.new $@

target/auditors:
	rm -rf $@.new
	$(MICROMAMBA) --prefix $(CURDIR)/$@.new cargo-deny=0.19.0 actionlint=1.7.12
	mv $@.new $@

target/cargo-mutants:
	cargo install --quiet --locked --debug --root=$@ cargo-mutants@27.1.0 --config=profile.dev.debug=false || { rm -rf $@; false; }

target/cosmic-ray:
	$(PYTHON) -m venv $@ && $@/bin/python -m pip install --quiet cosmic-ray==8.10.0 || { rm -rf $@; false; }

# Only its comparison of texts needs optimization.
$(CARGO_ABOUT):
	cargo install --quiet --locked --debug --features=cli --root=target/cargo-about cargo-about@0.9.3 \
		--config=profile.dev.debug=false --config=profile.dev.debug-assertions=false \
		$(patsubst %,--config=profile.dev.package.%.opt-level=2,spdx regex-automata)
