# Every target installs what it needs. Programs that are slow to build are kept in $(TIDEMILL_CACHE); see
# docs/contributing/local-cluster.md. Compiled code is where plain `cargo` puts it.

export TIDEMILL_CACHE ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/tidemill

.DEFAULT_GOAL := help
.PHONY: help run demo down fmt check unit e2e test bench soak images dist tools crds clean

help: ## this list
	@awk -F ':.*## ' '/^[a-z0-9]+:.*## / {printf "  make %-8s %s\n", $$1, $$2} /^## / {printf "\n%s\n", substr($$0, 4)}' $(MAKEFILE_LIST)
	@printf '\n(root): needs root. run and demo compile fast (profile "quick" of Cargo.toml); bench, images and dist compile\nfully optimised code, which takes two to three times as long.\n'

## Using it

run: ## the standalone broker on 127.0.0.1 with the embedded log; ARGS='...' for its flags
	@deploy/local/packages.sh build clients
	@exec cargo run --profile quick --locked --bin tidemill-broker -- serve $(ARGS)

demo: ## a local Kubernetes and Kafka, the operator, and three brokers (root)
	@deploy/local/demo.sh

down: ## stops what demo, e2e or test left running, and removes its state (root)
	@deploy/local/cluster.sh down

## Changing it

fmt: ## formats the code
	cargo fmt --all

check: ## format, lints, dependency rules, unit tests; no services
	@deploy/ci/steps.sh check

unit: ## unit tests whose name contains T; P=core: only those of the crate tidemill-core
	cargo test --locked $(if $(P),-p tidemill-$(P),--workspace --exclude tidemill-e2e) -- $(T)

e2e: ## the tests of e2e/tests/T.rs, with the services that they need; ARGS=name for one of them (mostly root)
	@deploy/ci/steps.sh file "$(T)" $(ARGS)

test: ## everything: check, then tests on a real Kafka and a real Kubernetes (root)
	@deploy/ci/steps.sh check services

bench: ## the benchmarks; prints figures
	@deploy/local/packages.sh build mosquitto kafka
	@deploy/local/tools.sh kafka
	@deploy/local/tools.sh valkey || echo "going on without Valkey"
	cargo build --release --locked -p tidemill-broker
# The rows of a cluster need leases. The API server stays until `make down`.
ifneq ($(if $(findstring --only,$(ARGS)),$(findstring cluster,$(ARGS)),all),)
	cargo build --release --locked -p tidemill-operator
	@deploy/local/tools.sh etcd kubernetes
	@deploy/local/cluster.sh api
endif
	eval "$$(deploy/local/cluster.sh env)" && cargo run --release --locked -p tidemill-e2e --bin bench -- $(ARGS)

soak: ## the long forms of the crash, fault, race and fuzz tests; upgrades; the unit tests under CPU load (root)
	@TIDEMILL_SOAK=1 deploy/ci/steps.sh services

crds: ## writes the generated resource definitions again
	TIDEMILL_UPDATE_GOLDEN=1 cargo test --locked -p tidemill-crds --test golden

## Shipping it

images: ## the images of broker and operator as OCI archives (root)
	@deploy/local/packages.sh build images
	@deploy/images/build.sh all

dist: ## what a release consists of, in dist/; TAG=... REGISTRY=... (images: root)
	@deploy/release/dist.sh "$(TAG)" "$(REGISTRY)"

## Housekeeping

tools: ## what the local cluster and the checks are made of: Kubernetes, Kafka, Helm, ...
	@deploy/local/tools.sh all

clean: ## removes compiled code and images, not the tools
	cargo clean
	rm -rf dist "$(TIDEMILL_CACHE)/images"
