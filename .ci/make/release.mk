##@ Releases

# `make dist` builds these kinds of artifacts, for these platforms (GOOS-GOARCH).
ARTIFACTS := archives images chart java python npm
PLATFORMS := linux-amd64 linux-arm64 darwin-arm64

.PHONY: dist
dist: ## Build the artifacts of a release in dist/ (VERSION, ARTIFACTS, PLATFORMS)
	@rm -rf dist
	@$(PLAIN) go run -C .ci/dist . -repo ../.. -out ../../dist -artifacts '$(ARTIFACTS)' -platforms '$(PLATFORMS)' \
	  $(if $(filter-out file,$(origin VERSION)),-version '$(VERSION)')

.PHONY: image
image: ## Build only the container image for this machine in dist/ (VERSION)
	@$(MAKE) --no-print-directory dist ARTIFACTS=images PLATFORMS=linux-$$(go env GOHOSTARCH)

.PHONY: proto-baseline
proto-baseline: proto-check ## Record the .proto files of a release, for proto-check to compare with
	cd proto && $(PLAIN) go run $(BUF) build --exclude-source-info -o released.binpb.gz
