# The Makefiles of the root and of cmd/lianabench share these tool versions and flags.

# Tools run at these versions everywhere; `go run` fetches and caches them.
STATICCHECK := honnef.co/go/tools/cmd/staticcheck@v0.8.2
GOVULNCHECK := golang.org/x/vuln/cmd/govulncheck@v1.11.0

# The gate needs buf, and compiling it would take minutes. Its makers publish the program on npm.
BUF := npx --yes --prefer-offline @bufbuild/buf@1.76.0

# All builds without the race detector use the same flags, so that they share the build cache. They omit
# DWARF data, which takes time to generate. Stack traces and profiles do not need it.
PLAIN := CGO_ENABLED=0 GOFLAGS='$(strip $(shell go env GOFLAGS) -trimpath -buildvcs=false -gcflags=all=-dwarf=false)'
# The compiler, the linker and the tests need less CPU time if they collect garbage less often.
RARE_GC := GOGC=400 GOMEMLIMIT=3GiB
# By default, the race detector delays the exit of every process by one second.
RACE  := CGO_ENABLED=1 GORACE='$(strip atexit_sleep_ms=0 $(GORACE))'
# All builds with the race detector also share their flags.
RACE_FLAGS := -race -trimpath -buildvcs=false -gcflags=all=-dwarf=false
# For a test, the compiler and the linker collect no garbage until they reach a limit. make lint runs go vet.
TEST_BUILD := -toolexec 'env GOGC=off GOMEMLIMIT=1536MiB' -ldflags=-s -vet=off

# These variables can be set on the command line.
GOTEST     ?= go test
TEST_FLAGS ?=

# FULL_TEST runs tests without -short and without cached results.
ifdef LIANA_RACE_ALL
FULL_GOTEST = $(RACE) $(GOTEST) $(RACE_FLAGS)
else
FULL_GOTEST = $(PLAIN) $(GOTEST)
endif
FULL_TEST = $(RARE_GC) $(FULL_GOTEST) $(TEST_BUILD) -count 1 -timeout 3h $(TEST_FLAGS)
