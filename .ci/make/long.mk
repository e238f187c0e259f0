##@ Long tests

# These variables can be set on the command line.
FUZZTIME ?= 5s
FAULTS   ?= 1000
SOAK     ?= 5m

SIMULATION_TEST = $(RARE_GC) $(PLAIN) $(GOTEST) $(TEST_BUILD) -count 1 -timeout 0 -v

.PHONY: test-simulation
test-simulation: ## Check the whole-system model through many faults on a fake clock (FAULTS, LIANA_SEED)
	LIANA_LONG=1 LIANA_FAULTS=$(FAULTS) $(SIMULATION_TEST) -run '^TestSimulation$$' $(TEST_FLAGS) $(E2E_PKG)

.PHONY: test-divided-simulation
test-divided-simulation: ## Check feed pages on nodes that divide the data, through many faults (FAULTS, LIANA_SEED)
	LIANA_FAULTS=$(FAULTS) $(SIMULATION_TEST) -run '^TestDividedSimulation$$' $(TEST_FLAGS) $(E2E_PKG)

.PHONY: test-region-simulation
test-region-simulation: ## Check two regions through faults, switches and promotions (FAULTS, LIANA_SEED)
	LIANA_FAULTS=$(FAULTS) $(SIMULATION_TEST) -run '^TestRegionSimulation$$' $(TEST_FLAGS) $(E2E_PKG)

.PHONY: test-planted-bugs
test-planted-bugs: ## Check that the simulation catches each planted bug
	LIANA_PLANT_BUGS=1 $(SIMULATION_TEST) -run '^TestPlantedBugsAreCaught$$' $(TEST_FLAGS) $(E2E_PKG)

# Each target long-NAME below is a part of test-long. .ci/long runs it and checks its results.
LONG_PARTS := $(shell sed -n 's/^long-\([a-z0-9-]*\):.*/\1/p' .ci/make/long.mk)

.PHONY: test-long list-long $(LONG_PARTS:%=test-long-%) $(LONG_PARTS:%=long-%)
test-long: ## Run all parts of the long tests; test-long-NAME runs one (FUZZTIME, FAULTS, SOAK)
	@.ci/long $(LONG_PARTS)
$(LONG_PARTS:%=test-long-%): test-long-%:
	@.ci/long $*
list-long: ## List the parts of test-long
	@printf '%s\n' $(LONG_PARTS)

# These parts use the large sizes, without the race detector. Of the black-box tests, they run only the files
# that have such a size. A file with the directive //liana:alone measures time, so it gets an idle machine.
LARGE_FILES   = $(shell grep -l 'testscale\.[A-Za-z]*Long' $(BLACK_BOX_PKGS:%=%/*_test.go))
ALONE_FILES   = $(shell grep -l '^//liana:alone$$' $(LARGE_FILES))
OVERLAP_FILES = $(filter-out $(ALONE_FILES),$(LARGE_FILES))

long-graph:
	LIANA_LONG=1 $(FULL_TEST) -p 3 $(filter ./graph%,$(UNIT_PKGS))
long-packages:
	LIANA_LONG=1 $(FULL_TEST) -p 3 $(filter-out ./graph%,$(UNIT_PKGS))
	LIANA_LONG=1 $(MAKE) -C $(LIANABENCH) test-units
long-e2e:
	@.ci/deps --long
	@$(MAKE) -j 4 $(addprefix large/,$(filter $(E2E_PKG)/%,$(OVERLAP_FILES)))
long-tools:
	@$(MAKE) -j 2 RARE_GC='$(DEFAULT_GC)' $(addprefix large/,$(filter-out $(E2E_PKG)/%,$(OVERLAP_FILES)))
long-timing:
	@$(MAKE) -j 1 $(addprefix large/,$(ALONE_FILES))
large/%_test.go:
	tests=$$(.ci/test-pattern $*_test.go); cd $(*D); LIANA_LONG=1 $(FULL_TEST) -run "$$tests" .

long-model:
	@LIANA_SOAK=$(SOAK) $(MAKE) -j 2 test-simulation test-whole-system
long-divided: test-divided-simulation
long-regions: test-region-simulation
long-planted-bugs: test-planted-bugs
# Some of these tests measure the speed of a server, so they run one package at a time.
long-benchmarks:
	LIANA_LONG=1 $(MAKE) -C $(LIANABENCH) test-system
long-clients: test-clients
long-dist:
	@LIANA_LONG=1 $(MAKE) test-dist
long-release:
	@.ci/deps --long
	export LIANA_LONG=1; $(DIST_TEST) -run '^TestRehearsal'
long-fuzz:
	$(PLAIN) .ci/fuzz $(FUZZTIME)

# The parts named containers* need cgroup v1, and fail without it. The hosted runners have cgroup v2, so the nightly
# workflow leaves them out. The test host has no route out, so the build downloads the modules beforehand.
CONTAINER_TEST = LIANA_CONTAINERS=1 $(FULL_TEST) $(CONTAINER_PKG)

.PHONY: container-deps
container-deps: build
	@.ci/deps --long
# Maven downloads its test runner only when it runs a test.
long-containers: container-deps
	mvn -q -B -f clients/java install -DskipTests
	mvn -q -B -f examples/spring test -Dtest=LikeControllerTest
	$(CONTAINER_TEST) -skip '^Test(Kubernetes|Build)'
long-containers-build: container-deps
	$(CONTAINER_TEST) -run '^TestBuild'
long-containers-kubernetes-changes: container-deps
	mvn -q -B -f clients/java -pl liana-client -Dmaven.test.skip package
	$(CONTAINER_TEST) -run '^TestKubernetes' -skip '^TestKubernetesRecovers'
long-containers-kubernetes-recovery: container-deps
	$(CONTAINER_TEST) -run '^TestKubernetesRecovers'

# For the parts named race-*, .ci/long sets LIANA_RACE_ALL. They run all tests at their ordinary sizes.
STORAGE_PKGS = $(filter ./edgelist% ./kv% ./graph%,$(UNIT_PKGS))

long-race-storage:
	$(FULL_TEST) -p 2 $(STORAGE_PKGS)
long-race-server:
	$(FULL_TEST) -p 3 $(filter-out $(STORAGE_PKGS) ./tests/arch,$(UNIT_PKGS))
	$(MAKE) -C $(LIANABENCH) test-units

# With the race detector, one cluster can need two cores to keep its leaders, so these jobs do not overlap.
long-race-migrate long-race-backup long-race-commands: RARE_GC := $(DEFAULT_GC)
long-race-migrate:
	$(FULL_TEST) $(filter %/migrate,$(CLI_PKGS))
long-race-backup:
	$(FULL_TEST) -parallel 1 $(filter %/backup,$(CLI_PKGS))
long-race-commands:
	$(FULL_TEST) -p 1 $(filter-out %/migrate %/backup,$(CLI_PKGS))
long-race-benchmarks:
	$(MAKE) -C $(LIANABENCH) test-system
long-race-e2e-1: test-e2e-1
long-race-e2e-2: test-e2e-2
long-race-e2e-3: test-e2e-3
long-race-e2e-4: test-e2e-4
long-race-model:
	$(FULL_TEST) -run $(MODEL_TESTS) $(E2E_PKG)
