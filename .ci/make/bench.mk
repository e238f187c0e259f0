##@ Speed (make -C cmd/lianabench lists the other benchmarks)

# These variables can be set on the command line.
PKG   ?= ./edgelist
BENCH ?= .

BACKUP_PKG  := ./cmd/liana/internal/backup
DATA_PKG    := ./cmd/liana/internal/commands/data
MIGRATE_PKG := ./cmd/liana/internal/migrate

.PHONY: bench-columns
bench-columns: ## Compare the server's CPU time for each kind of column of a feed page (LIANA_ROUNDS)
	$(PLAIN) go test -vet=off -run '^$$' -bench '^BenchmarkFeedColumns$$' -benchtime 1x -timeout 0 $(E2E_PKG)

.PHONY: bench-pages
bench-pages: ## Compare the feed pages that a node serves on one core and on two
	$(PLAIN) go test -vet=off -run '^$$' -bench '^BenchmarkPages$$' -cpu 1,2 ./server/node

.PHONY: bench-tables
bench-tables: ## Compare what the recheck of a difference costs MySQL with 1 and 256 tables
	@.ci/deps
	$(PLAIN) go test -vet=off -run '^$$' -bench '^BenchmarkTables$$' -benchtime 1x $(MIGRATE_PKG)

.PHONY: bench-migration
bench-migration: ## Time each step of docs/migration.md under 500 writes per second (LIANA_LIKES)
	@.ci/deps
	$(PLAIN) go test -vet=off -v -run '^$$' -bench '^BenchmarkMoveIn$$' -benchtime 1x -timeout 0 $(MIGRATE_PKG)

.PHONY: bench-restore
bench-restore: ## Compare the replay of likes with their live cost, and time a restore (LIANA_LIKES)
	$(PLAIN) go test -vet=off -run '^$$' -bench '^BenchmarkRestore$$' -benchtime 1x -timeout 0 $(BACKUP_PKG)

.PHONY: bench-undo
bench-undo: ## Compare the undo of 1,000 connected vertices with that of one (LIANA_LIKES)
	$(PLAIN) go test -vet=off -run '^$$' -bench '^BenchmarkUndo$$' -benchtime 1x -timeout 0 $(BACKUP_PKG)

.PHONY: bench-moderation
bench-moderation: ## Compare hiding, unhiding and deleting 10,000 accounts with deleting their likes (LIANA_SHARDS)
	$(PLAIN) go test -vet=off -v -run '^$$' -bench '^BenchmarkModeration$$' -benchtime 1x $(DATA_PKG)

.PHONY: bench-regions
bench-regions: ## Measure a standby region, a switch and a promotion (LIANA_LIKES, LIANA_RATE, LIANA_SECONDS)
	$(PLAIN) go test -vet=off -v -run '^$$' -bench '^BenchmarkRegions$$' -benchtime 1x -timeout 0 $(E2E_PKG)

.PHONY: bench-repair
bench-repair: ## Measure the repair and the first backup after a promotion (LIANA_LIKES, LIANA_REPLICATION)
	$(PLAIN) go test -vet=off -v -run '^$$' -bench '^BenchmarkRepair$$' -benchtime 1x -timeout 0 $(E2E_PKG)

.PHONY: bench-windows
bench-windows: ## Measure the space of periods, and a weekly ranking through a restart and two nights (LIANA_NOTES)
	$(PLAIN) go test -vet=off -run '^$$' -bench 'SpaceOfPeriods|WindowOfManyNotes' -benchtime 1x -timeout 0 ./graph/store

.PHONY: bench-go
bench-go: ## Go benchmarks of one package with profiles (PKG, BENCH)
	@mkdir -p bench-out
	go test -run '^$$' -bench '$(BENCH)' -benchmem -cpuprofile bench-out/cpu.prof -memprofile bench-out/mem.prof -o bench-out/bench.test $(TEST_FLAGS) $(PKG)
	@echo 'Look at them with: go tool pprof bench-out/cpu.prof'
