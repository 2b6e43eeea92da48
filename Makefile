# Every target installs what it needs. Programs that are slow to build are kept in $(TIDEMILL_CACHE); see
# docs/contributing/local-cluster.md. Compiled code is where plain `cargo` puts it.

export TIDEMILL_CACHE ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/tidemill

# --workspace selects the same dependency features for the broker and the benchmarks, so they share one build.
RELEASE = cargo build --release --locked --workspace
BENCH = cargo run --release --locked --bin bench --
COMPETITORS = rumqttd rmqtt
TARGET_DIRECTORY = $$(cargo metadata --no-deps --format-version 1 | sed 's/.*"target_directory":"\([^"]*\)".*/\1/')
# The Cargo profile of run.
PROFILE = light
# With TIDEMILL_PROGRAMS=DIRECTORY, run and demo take the programs from there and compile nothing.
PROGRAMS = $(or $(TIDEMILL_PROGRAMS),$(TARGET_DIRECTORY)/$(PROFILE:dev=debug))

.DEFAULT_GOAL := help
.PHONY: help run demo down fmt check unit e2e simulate test test-all bench results soak reliability images dist tools crds clean

help: ## Show this list
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / {printf "  make %-11s %s\n", $$1, $$2} /^## / {printf "\n%s\n", substr($$0, 4)}' $(MAKEFILE_LIST)
	@printf '\nTargets marked (root) need root privileges.\nrun uses the Cargo profile "light", or PROFILE=... demo uses "quick".\nbench, images and dist use the fully optimized profile "release", which takes longer to compile.\n'

## Run

# Only flags can select Kafka, Kubernetes or a database, so a run without ARGS omits those features.
run: ## Run a standalone broker with the embedded log on 127.0.0.1; ARGS='...' passes flags
	@deploy/local/packages.sh $(if $(ARGS),build,small) clients
ifndef TIDEMILL_PROGRAMS
	@cargo build --profile $(PROFILE) --locked -p tidemill-broker -p tidemill-cli $(if $(ARGS),,--no-default-features)
endif
ifneq ($(PROFILE),release)
	@printf '\nThis build is not fully optimized. For benchmarks, use: make run PROFILE=release\n'
endif
	@printf '\nInspect the broker from another terminal (docs/tools.md):\n  export PATH="%s:$$PATH"\n  tidemill status\n\n' "$(PROGRAMS)"
	@exec "$(PROGRAMS)/tidemill-broker" serve $(ARGS)

demo: ## Start a local Kubernetes cluster with the operator and three brokers; STORE=kafka, postgres or valkey (root)
	@deploy/local/demo.sh "$(STORE)"

down: ## Stop the local cluster of demo, e2e, test-all or bench, and delete its state (root)
	@deploy/local/cluster.sh down

## Develop

fmt: ## Format the Rust code
	cargo fmt --all

check: ## Check formatting, lints and dependency rules, and run the unit tests; needs no services
	@deploy/ci/steps.sh check

unit: ## Run the unit tests whose name contains T; P=core selects the crate tidemill-core
	cargo test --locked $(if $(P),-p tidemill-$(P),--workspace --exclude tidemill-e2e --exclude tidemill-bench) -- $(T)

e2e: ## Run the test file T.rs of e2e/tests/e2e and start the services that it needs; ARGS=name selects a test (most need root)
	@deploy/ci/steps.sh file "$(T)" $(ARGS)

simulate: ## Simulate clusters with faults for SECONDS=60, or repeat SEED=N; ARGS='...' passes options (Linux)
	@deploy/local/packages.sh build
	@cargo run --profile simulation --locked -p tidemill-simulator -- $(if $(SEED),--seed $(SEED)) $(if $(SECONDS),--seconds $(SECONDS)) $(ARGS)

# TIDEMILL_STEPS can also select steps of test-all.
test: ## Run the tests that need only the build prerequisites, including those with broker processes
	@deploy/ci/steps.sh $(if $(filter-out setup binaries unit standalone,$(TIDEMILL_STEPS)),all,test)

test-all: ## Run check, test, and all end-to-end tests on real stores and Kubernetes (root)
	@deploy/ci/steps.sh all

bench: ## Run the workloads of e2e/bench/src/workloads.rs and print the results; ARGS='...' passes options
	@deploy/local/packages.sh build mosquitto kafka valgrind
	@deploy/local/tools.sh kafka
	@deploy/local/tools.sh valkey || echo "going on without Valkey"
	@deploy/local/tools.sh mosquitto || echo "using the Mosquitto in PATH for the MQTT bridge benchmark"
	$(RELEASE) --bin tidemill-broker --bin bench
# Provides what the selected benchmarks require. The API server runs until `make down`.
ifeq ($(filter --list,$(ARGS)),)
	@set -e; selected=$$($(BENCH) --list $(ARGS)); \
	case "$$selected" in *'[competitors]'*) \
	  for tool in $(COMPETITORS); do deploy/local/tools.sh $$tool || echo "continuing without $$tool"; done ;; esac; \
	case "$$selected" in *'[databases]'*) deploy/local/packages.sh postgres; deploy/local/tools.sh valkey hbase ;; esac; \
	case "$$selected" in *'[API server]'*) \
	  $(RELEASE) --bin tidemill-operator; deploy/local/packages.sh network; \
	  deploy/local/tools.sh etcd kubernetes; deploy/local/cluster.sh api ;; esac
endif
	eval "$$(deploy/local/cluster.sh env)" && $(BENCH) $(ARGS)

results: ## Regenerate the benchmark tables of the manual from docs/contributing/benchmarks.json
	$(BENCH) render docs/contributing/benchmarks.json $$(git grep -l '^<!-- bench ' -- '*.md')

soak: ## Run the long crash, fault, race and fuzz tests, the upgrade tests, and the unit tests under CPU load (root)
	@deploy/ci/steps.sh soak

reliability: ## Inject outages, splits and broker failures, and print what clients saw (root)
	@deploy/ci/steps.sh reliability

crds: ## Regenerate the CustomResourceDefinitions
	TIDEMILL_UPDATE_GOLDEN=1 cargo test --locked -p tidemill-crds --test golden

## Release

images: ## Build the broker and operator images as OCI archives (root)
	@deploy/local/packages.sh build images
	@deploy/images/build.sh all

dist: ## Build the release artifacts in dist/; accepts TAG=... and REGISTRY=... (the images need root)
	@deploy/release/dist.sh "$(TAG)" "$(REGISTRY)"

## Maintenance

tools: ## Install the tools for the local cluster and the checks, such as Kubernetes, Kafka and Helm
	@deploy/local/tools.sh all

clean: ## Delete compiled code, dist/ and images; keep the tools
	cargo clean
	rm -rf dist "$(TIDEMILL_CACHE)/images"
