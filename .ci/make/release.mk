##@ Releases

# `make dist` builds these kinds of artifacts, for these platforms (GOOS-GOARCH). A release adds "image".
ARTIFACTS := archives chart modules java python npm
PLATFORMS := linux-amd64 linux-arm64 darwin-amd64 darwin-arm64

.PHONY: dist
dist: ## Build the artifacts of a release in dist/ (VERSION, ARTIFACTS, PLATFORMS)
	@rm -rf dist
	@$(PLAIN) go run -C .ci/dist . -repo ../.. -out ../../dist -artifacts '$(ARTIFACTS)' -platforms '$(PLATFORMS)' \
	  $(if $(filter-out file,$(origin VERSION)),-version '$(VERSION)')
