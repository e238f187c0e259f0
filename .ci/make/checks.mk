##@ Checks

GO_DIRS   := proto edgelist kv graph cache server cmd clients/go examples tests .ci
GO_FILES   = $$(find $(GO_DIRS) -name node_modules -prune -o -name '*.go' -print)

.PHONY: fmt-check
fmt-check: ## List the Go files that gofmt would change
	@unformatted=$$(gofmt -l $(GO_FILES)); \
	if [ -n "$$unformatted" ]; then echo "gofmt -w these:"; echo "$$unformatted"; exit 1; fi

.PHONY: vet
vet: ## Run go vet
	$(PLAIN) go vet ./... $(PROTO)/... $(GO_CLIENT)/...

# The other checks compile for this machine. The benchmark tool needs Linux, because it measures through /proc.
OTHER_PLATFORMS = $(filter-out $(shell go env GOHOSTOS)-$(shell go env GOHOSTARCH),$(PLATFORMS))
MODULES         = $(dir $(shell git ls-files '*go.mod'))
TYPECHECK       = $(RARE_GC) $(PLAIN) go run ./.ci/typecheck

.PHONY: type-check
type-check: ## Type-check every module and its tests for the other supported systems
	$(TYPECHECK) -platforms '$(filter linux-%,$(OTHER_PLATFORMS))' $(MODULES)
	$(TYPECHECK) -platforms '$(filter darwin-%,$(OTHER_PLATFORMS))' $(filter-out $(LIANABENCH)/,$(MODULES))
	$(TYPECHECK) -platforms windows-amd64 proto clients/go

.PHONY: staticcheck
staticcheck: ## Run staticcheck at its pinned version
	$(PLAIN) go run $(STATICCHECK) ./... $(PROTO)/... $(GO_CLIENT)/...

.PHONY: lianabench-lint
lianabench-lint:
	$(MAKE) -C $(LIANABENCH) lint

.PHONY: version-check
version-check: build ## Check that both programs report the version of this commit
	bin/lianad version | grep -F '$(VERSION)'
	bin/liana version | grep -F '$(VERSION)'

# The second command checks the library versions that an application inherits with the Go client.
.PHONY: vuln-check
vuln-check: ## Look for known vulnerabilities with govulncheck (needs vuln.go.dev)
	$(PLAIN) go run $(GOVULNCHECK) ./... $(PROTO)/... $(GO_CLIENT)/...
	$(PLAIN) go -C clients/go run $(GOVULNCHECK) ./...
	$(PLAIN) go -C $(LIANABENCH) run $(GOVULNCHECK) ./...

.PHONY: mod-check
mod-check: ## Check that go.mod and go.sum are tidy, writing nothing
	go mod tidy -diff
	go -C proto mod tidy -diff
	go -C clients/go mod tidy -diff
	go -C $(LIANABENCH) mod tidy -diff
	go mod verify

.PHONY: alerts-check
alerts-check: ## Check and test deploy/monitoring/alerts.yml (needs promtool)
	@promtool check rules deploy/monitoring/alerts.yml && promtool test rules deploy/monitoring/alerts_test.yml

.PHONY: deploy-check
deploy-check: ## Lint and render the Helm chart, and check the other files in deploy
	@.ci/deps
	@$(MAKE) --no-print-directory alerts-check
	@cd .ci/manifests && $(PLAIN) go run . ../../deploy

.PHONY: workflow-check
workflow-check: ## Check the GitHub Actions workflows (needs actionlint)
	actionlint .github/workflows/*.yml

.PHONY: proto-check
proto-check: ## Check that the generated code matches the .proto files
	@$(PLAIN) .ci/proto-check $(BUF)

# .ci/run passes these targets to make -j 2. step-NAME makes NAME, and records its outcome and its times.
step-%:
	@.ci/step $* make -s $*

# The released examples use the clients that test-clients builds.
step-test-released-examples: step-test-clients
