##@ Documentation

DOCS_PYTHON := .ci/docs/.venv/bin/python

.PHONY: docs
docs: build ## Build the documentation site in bin/docs, and check its links and plots
	@.ci/docs/install
	$(PLAIN) $(BUF) generate --timeout 0 --template .ci/docs/buf.gen.yaml
	$(DOCS_PYTHON) .ci/docs/cli.py bin/liana >.ci/docs/generated/liana.md
	$(DOCS_PYTHON) .ci/docs/cli.py bin/lianad >.ci/docs/generated/lianad.md
	$(DOCS_PYTHON) .ci/docs/plots.py --check docs/results
	$(DOCS_PYTHON) -m mkdocs build --config-file .ci/docs/mkdocs.yml

# The test of the metrics needs Redis. Without it, the test would be skipped and leave its page stale.
.PHONY: references
references: ## Generate the settings, metrics, errors and health conditions in docs/reference from the code
	@command -v redis-server >/dev/null || { echo 'redis-server is not installed: run .ci/deps'; exit 1; }
	$(FULL_TEST) -run '^Test(Settings|Metrics|Errors|Health)Reference$$' \
	  ./server/command $(E2E_PKG) ./server/internal/rpcerr ./server/health -rewrite

.PHONY: docs-serve
docs-serve: docs ## Build the site and serve it at http://127.0.0.1:8000
	$(DOCS_PYTHON) -m http.server --bind 127.0.0.1 --directory bin/docs 8000

.PHONY: plots
plots: ## Draw the plots in docs/results from the benchmark reports there
	@.ci/docs/install
	$(DOCS_PYTHON) .ci/docs/plots.py docs/results
