##@ Tests (tests/README.md says which to extend)

# This variable can be set on the command line. .ci/run sets LIANA_GATE unless it runs with --all.
CLIENTS ?= java $(if $(LIANA_GATE),,spring python typescript)

ALL_PKGS = $(patsubst github.com/lianadb/liana/%,./%,$(shell go list ./...)) $(PROTO)/... $(GO_CLIENT)/...

# The black-box tests use whole nodes from the outside.
E2E_PKG        := ./tests/e2e
CLI_PKGS       := $(addprefix ./cmd/liana/internal/,migrate backup commands commands/admin commands/data)
CLIENT_PKGS    := ./tests/conformance ./tests/conformance/spring
BLACK_BOX_PKGS := $(E2E_PKG) $(CLI_PKGS) $(SMOKE_PKG) $(CLIENT_PKGS)
CONTAINER_PKG  := ./tests/containers
RELEASED_PKG   := ./tests/released
UNIT_PKGS       = $(filter-out $(BLACK_BOX_PKGS) $(CONTAINER_PKG) $(RELEASED_PKG),$(ALL_PKGS))

# test-race covers the concurrent core. test-long runs all other packages with the race detector.
RACE_PKGS := ./graph/store ./server ./server/node ./kv/shard/... ./kv/pebblekv ./kv/writebehind ./graph/router \
  ./graph/watch ./cache ./server/peer ./tests/conformance/goclient $(PROTO)/callmux $(PROTO)/clocktest \
  $(GO_CLIENT)/client ./kv/stripe ./server/internal/capacity

# The tests in cmd are not saved, because some of their directories have the same names as those of the server.
.PHONY: test-units
test-units: ## Run all unit tests at their ordinary sizes, with real servers and a browser (TEST_FLAGS)
	@.ci/deps
	@packages=$(call tested,$(filter-out ./cmd/%,$(UNIT_PKGS))); $(FULL_TEST) $(SAVE_TESTS) -p 2 -parallel 4 $$packages
	@$(FULL_TEST) -p 2 -parallel 4 $(filter ./cmd/%,$(UNIT_PKGS)) ./.ci/typecheck

.PHONY: test-race
test-race: ## Run the tests of the concurrent core with the race detector (TEST_FLAGS)
	$(RARE_GC) $(RACE) $(GOTEST) $(TEST_BUILD) $(RACE_FLAGS) -short -p 2 -parallel 4 -timeout 1h $(TEST_FLAGS) \
	  $(RACE_PKGS)

# The tests run the first redis-server on the PATH.
.PHONY: test-redis-versions
test-redis-versions: ## Test the cache and the sink with the newest Redis and Valkey (TEST_FLAGS)
	@.ci/deps
	@dir=$$(mktemp -d) && trap 'rm -rf "$$dir"' EXIT && export PATH="$$dir:$$PATH" && \
	for name in newest-redis-server valkey-server; do \
	  program=$$(command -v $$name) && ln -sf "$$program" "$$dir/redis-server" && "$$program" --version && \
	  $(FULL_TEST) -p 2 -parallel 4 -skip '^TestKafka|/kafka' ./cache/rediscache ./server/sink && \
	  $(FULL_TEST) -run Redis ./server/node || exit; \
	done

.PHONY: lianabench-test
lianabench-test:
	$(MAKE) -C $(LIANABENCH) test test-units

# The black-box tests are divided into jobs that make can run at the same time. Each job is a process, because some
# tests set environment variables. The jobs of E2E_PKG take its files in turn. They leave out the test of the
# whole system, which needs a build with assertions.
E2E_JOBS    := test-e2e-1 test-e2e-2 test-e2e-3 test-e2e-4
MODEL_TESTS := '^Test(WholeSystem|Simulation)$$'
SYSTEM_JOBS := test-cli $(E2E_JOBS) test-whole-system test-simulation-seed

.PHONY: test-system $(SYSTEM_JOBS)
test-system: $(SYSTEM_JOBS) ## Run the black-box tests (LIANA_SEED, LIANA_SOAK)
# Some of these tests measure the memory of the liana command, so they need the default garbage collection.
DEFAULT_GC := GOGC= GOMEMLIMIT=
test-cli: RARE_GC := $(DEFAULT_GC)
test-cli:
	$(FULL_TEST) -p 2 $(CLI_PKGS)
$(E2E_JOBS): test-e2e-%:
	@tests=$$(ls $(E2E_PKG)/*_test.go | awk 'NR % $(words $(E2E_JOBS)) == $* - 1' | xargs .ci/test-pattern); \
	$(FULL_TEST) -run "$$tests" -skip $(MODEL_TESTS) $(E2E_PKG)
test-whole-system:
	$(FULL_TEST) -tags invariants -run '^TestWholeSystem$$' $(E2E_PKG)
test-simulation-seed:
	$(FULL_TEST) -run '^TestSimulation$$' $(E2E_PKG)

# The Spring example needs the Java client. Each client has drivers for the conformance suite.
drivers-java       := java-blocking java-async
drivers-python     := python-sync python-asyncio
drivers-typescript := typescript
DRIVERS             = go $(foreach client,$(CLIENTS),$(drivers-$(client)))

.PHONY: test-clients
test-clients: export LIANAD = $(CURDIR)/bin/lianad
test-clients: build ## Check the Go client and others, and run their conformance suite (CLIENTS, TEST_FLAGS)
	@.ci/deps
	@.ci/check-clients $(CLIENTS)
	export LIANA_CLIENTS=1 LIANA_DRIVERS=$${LIANA_DRIVERS:-$$(echo $(DRIVERS) | tr ' ' ,)}; \
	$(FULL_TEST) -p 1 ./tests/conformance $(if $(filter spring,$(CLIENTS)),./tests/conformance/spring)

# These targets compare this tree with the commit in .ci/released-commit. The tests of upgrades are in E2E_PKG.
.PHONY: test-released-formats test-released-guides test-released-clients test-released-examples
test-released-formats: ## Check that the protocol, golden files and fixtures of the released commit are intact
	LIANA_BUF='$(BUF)' $(FULL_TEST) -skip '^TestReleased(Clients|Examples)' $(RELEASED_PKG)
test-released-guides: build ## Run the commands in the released guides with today's programs
	@.ci/deps
	LIANA_TOUR=1 $(FULL_TEST) -run '^TestReleasedTours$$' ./tests/arch
test-released-clients: build ## Run the released clients and examples against today's server
	@.ci/deps
	LIANAD=$(CURDIR)/bin/lianad $(FULL_TEST) -run '^TestReleasedClients' $(RELEASED_PKG)
test-released-examples: build ## Run the released examples with today's clients, after make test-clients
	LIANAD=$(CURDIR)/bin/lianad $(FULL_TEST) -run '^TestReleasedExamples' $(RELEASED_PKG)

DIST_TEST = cd .ci/dist && PLATFORMS='$(PLATFORMS)' $(PLAIN) $(GOTEST) -vet=off -count 1 -timeout 2h $(TEST_FLAGS) .

.PHONY: test-dist
test-dist: ## Build the artifacts of a release for this machine, and test them (TEST_FLAGS)
	@.ci/deps
	$(DIST_TEST) -skip '^TestRehearsal'

.PHONY: tour
tour: build ## Run the commands in the guides
	@.ci/deps
	LIANA_TOUR=1 $(PLAIN) $(GOTEST) -count 1 -run TestTours $(TEST_FLAGS) ./tests/arch
