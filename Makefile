# The commands for developers.
.PHONY: help run example run-kubernetes clean-kubernetes build test test-all test-clients e2e e2e-gitops e2e-autoscaling e2e-crowd e2e-scale test-upgrade soak planted-bugs fuzz bench bench-operations generate baseline docs recording lint lint-charts test-release test-install test-dist version dist clean
ENVIRONMENT = . scripts/environment.sh &&

help:
	@echo 'make run    start a three-node cluster on this machine, with a demo chat; OPTIMIZE=1 builds faster nodes'
	@echo 'make run-kubernetes    the same on Kubernetes: kind, k3d, minikube, or a test bed on this machine'
	@echo 'make clean-kubernetes  remove what make run-kubernetes made'
	@echo 'make example NAME=live-room  run an example app: assistant, marketplace, live-room, social or team'
	@echo 'make build  build all programs and tests'
	@echo 'make test   test the rules, the contract and the main promises; TESTS=thread selects by name'
	@echo 'make test-all  run all tests that need no Kubernetes, optimized; SUITE=simulations for the longest,'
	@echo '               SUITE=rest for all but these and those of make test'
	@echo 'make test-clients  test the SDKs, and play their scenarios; SUITE=short for Rust and Node.js'
	@echo 'make e2e    start Kubernetes on this machine, and run the tests that need it; SUITE=short for some'
	@echo 'make e2e-gitops  run the example with ten clusters in Git; GITOPS=argocd uses Argo CD'
	@echo 'make e2e-autoscaling  run the example with a HorizontalPodAutoscaler on real metrics'
	@echo 'make e2e-crowd  restart all members on Kubernetes while DEVICES=10000 are connected'
	@echo 'make e2e-scale  scale a cluster on Kubernetes from 3 to MEMBERS=24 to 6 members, with a rollout by zones'
	@echo 'make test-upgrade  upgrade from the baseline commit to this build on Kubernetes, and roll back'
	@echo 'make soak   inject random faults into random clusters, for MINUTES=120'
	@echo 'make planted-bugs  plant six bugs in a copy of the node, and show which tests find them'
	@echo 'make fuzz   fuzz the parsers, for MINUTES=15 in all; TARGETS="segment backup" selects some'
	@echo 'make bench  measure Carillon beside NATS, and write the figures into docs/; OPTIONS=--help lists more'
	@echo 'make bench-operations  measure failovers, moves, backups, large groups and search'
	@echo 'make generate  write the generated files again: references, CRDs, charts, Go stubs, the web chat'
	@echo 'make baseline  record what this release stores, for the tests of later releases'
	@echo 'make docs   build the documentation as a site with search'
	@echo 'make recording  record the terminal session of the README again, on the test bed'
	@echo 'make lint   check format, code, layers, words, links and dependencies'
	@echo 'make lint-charts  check the Helm chart, the alerts and their runbooks'
	@echo 'make test-release  publish a release to a registry on this machine, and check it'
	@echo 'make test-install  install the files of make dist as a new user would; DIST=DIRECTORY names others'
	@echo 'make test-dist  run faults, old data, an installation, a crowd and the soak on the programs of make dist'
	@echo 'make version VERSION=1.2.3  set the version in all files'
	@echo 'make dist   build the programs, packages, images, chart and SDKs of a release; DEBUG=1 for tests'
	@echo 'make clean  remove the build output and the demo cluster'

run:
	@scripts/build/dev.sh run
	@$(ENVIRONMENT) exec "$$CARILLON_BIN_DIR/carillon" dev --demo

example:
	@scripts/build/dev.sh run
	@exec docs/examples/runner/run.sh $(NAME)

run-kubernetes:
	@scripts/run-kubernetes.sh run

clean-kubernetes:
	@scripts/run-kubernetes.sh remove

build:
	@scripts/build/dev.sh all

test:
	@scripts/build/install-tools.sh test
	@scripts/build/dev.sh test
	@scripts/test/run.sh short $(TESTS)

test-all:
	@scripts/build/install-tools.sh test
	@scripts/build/dev.sh all
	@scripts/test/run.sh $(or $(filter rest simulations,$(SUITE)),all) $(TESTS)

test-clients:
	@scripts/build/install-tools.sh clients
	@scripts/build/dev.sh all
	@clients/test.sh

# Starts a Kubernetes cluster of three nodes, or NODES=5. If KUBECONFIG is set, uses that cluster.
e2e:
	@scripts/build/install-tools.sh test
	@scripts/build/install-tools.sh e2e
	@scripts/build/install-tools.sh charts
	@scripts/build/dev.sh all
	@tests/kubernetes/run.sh

# Runs docs/examples/kubernetes/gitops/fleet.sh on a test bed of its own.
e2e-gitops:
	@scripts/build/install-tools.sh e2e
	@scripts/build/install-tools.sh charts
	@scripts/build/dev.sh all
	@tests/kubernetes/gitops/run.sh

# Runs docs/examples/kubernetes/autoscaling on a test bed of its own.
e2e-autoscaling:
	@scripts/build/install-tools.sh e2e
	@scripts/build/install-tools.sh charts
	@scripts/build/dev.sh all
	@tests/kubernetes/autoscaling/run.sh

# Restarts all members under a crowd of devices, on a test bed of its own.
e2e-crowd: export CARILLON_PROFILE ?= bench
e2e-crowd:
	@scripts/build/install-tools.sh e2e
	@scripts/build/install-tools.sh charts
	@scripts/build/dev.sh all
	@scripts/build/release.sh --package carillon-node --package carillon-cli --package carillon-bench
	@tests/kubernetes/crowd/run.sh

# Scales a cluster out and in under load, on a test bed of its own.
e2e-scale: export MEMBERS ?= 24
e2e-scale:
	@KUBECONFIG= scripts/build/install-tools.sh e2e
	@scripts/build/install-tools.sh helm
	@scripts/build/dev.sh all
	@tests/kubernetes/scale/run.sh

# Runs on a test bed of its own. BASELINE=COMMIT starts from another commit than tests/baseline/commit.
test-upgrade:
	@KUBECONFIG= scripts/build/install-tools.sh e2e
	@scripts/build/install-tools.sh helm
	@scripts/build/dev.sh all
	@tests/kubernetes/upgrade/run.sh

soak: MINUTES ?= 120
soak:
	@scripts/build/install-tools.sh test
	@scripts/build/dev.sh all
	@scripts/test/soak.sh $(MINUTES) $(TEST)

planted-bugs:
	@scripts/build/install-tools.sh test
	@scripts/build/dev.sh all
	@$(ENVIRONMENT) tests/planted-bugs.py

fuzz: MINUTES ?= 15
fuzz:
	@scripts/build/dev.sh fuzz
	@$(ENVIRONMENT) scripts/test/fuzz.py --minutes $(MINUTES) $(TARGETS)

# Measures the programs of a release, and shares their build with make dist.
bench: OPTIONS ?= --publish
bench:
	@scripts/build/install-tools.sh bench
	@scripts/build/install-tools.sh test
	@scripts/build/dev.sh all
	@scripts/build/release.sh --package carillon-node --package carillon-cli --package carillon-bench \
		--package carillon-store --example fill
	@$(ENVIRONMENT) scripts/test/bench/run.py $(OPTIONS)

bench-operations: export CARILLON_PROFILE ?= bench
bench-operations:
	@scripts/build/release.sh --package carillon-node --package carillon-cli --package carillon-bench \
		--package carillon-tests --example bucket --package carillon-search-index --example measure
	@scripts/test/bench-operations.sh

generate:
	@scripts/build/install-tools.sh build
	@scripts/build/install-tools.sh helm
	@scripts/build/install-tools.sh test
	@scripts/build/configure.sh
	@scripts/build/generate.sh

baseline:
	@scripts/build/install-tools.sh test
	@scripts/build/dev.sh all
	@scripts/release/baseline.sh

docs:
	@scripts/build/install-tools.sh docs
	@$(ENVIRONMENT) "$$CARILLON_CACHE/docs/venv/bin/python" scripts/docs/build.py

recording:
	@KUBECONFIG= scripts/build/install-tools.sh e2e
	@scripts/build/install-tools.sh recording
	@scripts/build/dev.sh kubernetes
	@scripts/docs/record-operator.sh

lint:
	@scripts/build/install-tools.sh build
	@scripts/build/install-tools.sh lint
	@scripts/build/configure.sh
	@scripts/check/lint.sh

lint-charts:
	@scripts/build/install-tools.sh charts
	@scripts/check/lint-charts.sh

test-release:
	@scripts/build/install-tools.sh release
	@tests/release/test_publish.py

test-install:
	@scripts/build/install-tools.sh release
	@scripts/build/install-tools.sh containers
	@KUBECONFIG= scripts/build/install-tools.sh e2e
	@$(ENVIRONMENT) export DIST="$${DIST:-$$CARGO_TARGET_DIR/dist}" && \
		tests/release/test_install.py && tests/release/test_packages.py "$$DIST"

test-dist:
	@scripts/build/install-tools.sh test
	@scripts/build/dev.sh all
	@tests/release/test-dist.sh

version:
	@scripts/release/version.py '$(VERSION)'
	@$(ENVIRONMENT) cargo update --workspace --quiet
	@clients/web-chat/build.sh
	@clients/console/build.sh

dist:
	@scripts/build/install-tools.sh dist
	@$(if $(DEBUG),$(if $(CARILLON_BIN_DIR),,scripts/build/dev.sh all))
	@env -u DEBUG scripts/release/dist.sh $(if $(DEBUG),--debug)

clean:
	-tests/kubernetes/cluster/down
	@$(ENVIRONMENT) rm -rf .cargo/local.toml "$$CARGO_TARGET_DIR" "$$CARILLON_CACHE/venv" "$$CARILLON_CACHE/go" \
		"$$CARILLON_CACHE/bin" "$$CARILLON_CACHE/conda" "$$CARILLON_CACHE/kubernetes" "$$CARILLON_CACHE/rocksdb" \
		"$$CARILLON_CACHE/baseline" "$$CARILLON_CACHE/debian" "$$CARILLON_CACHE/docs" "$$CARILLON_CACHE/keycloak" \
		"$$CARILLON_CACHE/recording" "$$HOME/.local/share/carillon/dev"
