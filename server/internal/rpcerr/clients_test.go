package rpcerr_test

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

// Clients cannot import the table, so they spell out the reasons that they handle.
func TestClientsNameOnlyKnownReasons(t *testing.T) {
	known, literal := reasons(), regexp.MustCompile(`"([A-Z][A-Z_]{4,})"`)
	for reason := range rpcerr.RESPPrefixes {
		if !known[reason] {
			t.Errorf("respPrefixes names %s, which the server never returns", reason)
		}
	}
	known["TOO_MANY_WAITING_CALLS"] = true // The client creates this error itself.
	known["RST_STREAM"] = true             // This is a frame type of HTTP/2.
	patterns := []string{
		"clients/go/client/*.go", "cmd/liana/internal/cli/errors.go", "cmd/liana/internal/load/*.go",
	}
	for _, pattern := range patterns {
		files, _ := filepath.Glob(filepath.Join("../../..", pattern))
		if len(files) == 0 {
			t.Errorf("no files match %s", pattern)
		}
		for _, file := range slices.DeleteFunc(files, func(f string) bool { return strings.HasSuffix(f, "_test.go") }) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range literal.FindAllStringSubmatch(string(text), -1) {
				if !known[m[1]] {
					t.Errorf("%s names %s, which the server never returns", file, m[1])
				}
			}
		}
	}
}

func TestGoClientErrorsMatchTheTable(t *testing.T) {
	matches := map[error][]string{
		client.ErrOutcomeUnknown:  {"OUTCOME_UNKNOWN"},
		client.ErrInversePending:  {"INVERSE_PENDING"},
		client.ErrInvalid:         {"INVALID_FIELD", "INVALID_SCHEMA", "COMMAND_TOO_LARGE", "INVALID_BODY"},
		client.ErrNotFound:        {"EDGE_NOT_FOUND"},
		client.ErrQuotaExceeded:   {"QUOTA_EXCEEDED"},
		client.ErrListFull:        {"LIST_FULL", "DEGREE_LIMIT_EXCEEDED"},
		client.ErrVertexInactive:  {"VERTEX_HIDDEN", "VERTEX_DELETING"},
		client.ErrLabelLimit:      {"LABEL_LIMIT_EXCEEDED"},
		client.ErrConditionFailed: {"CONDITION_FAILED"},
		client.ErrWriteTooOld:     {"WRITE_TOO_OLD"},
		client.ErrVertexBusy:      {"VERTEX_BUSY"},
		client.ErrWrongCluster:    {"WRONG_CLUSTER"},
		client.ErrChangesTrimmed:  {"CHANGES_TRIMMED"},
		client.ErrUnauthorized: {
			"API_KEY_MISSING", "API_KEY_INVALID", "API_KEYS_NOT_CONFIGURED", "FORBIDDEN", "HOST_NOT_ALLOWED",
			"ORIGIN_NOT_ALLOWED",
		},
	}
	for _, err := range rpcerr.Targets() {
		if err == rpcerr.ErrNoRoute {
			continue // The Go client does not use HTTP.
		}
		e := rpcerr.Classify(err)
		received := &client.Error{
			Code: e.Code, Reason: e.Reason, Metadata: map[string]string{"retryable": strconv.FormatBool(e.Retryable())},
		}
		for target, reasons := range matches {
			if got, want := errors.Is(received, target), slices.Contains(reasons, e.Reason); got != want {
				t.Errorf("%s matches %q: got %v, want %v", e.Reason, target, got, want)
			}
		}

		timedOut := e.Code == codes.DeadlineExceeded
		isOutage := e.Retryable() || e.Code == codes.Unavailable
		if got, want := errors.Is(received, client.ErrUnavailable), isOutage || timedOut; got != want {
			t.Errorf("%s matches ErrUnavailable: got %v, want %v", e.Reason, got, want)
		}

		// The error of a batch item has no code, so each client must name the outages that are not retryable.
		received.Code = codes.Unknown
		if isOutage && !errors.Is(received, client.ErrUnavailable) {
			t.Errorf("a batch item with %s does not match ErrUnavailable; add the reason to every client", e.Reason)
		}
	}
}

// reasons returns the set of reasons that the server can return.
func reasons() map[string]bool {
	known := map[string]bool{}
	for _, err := range rpcerr.Targets() {
		known[rpcerr.Classify(err).Reason] = true
	}
	return known
}
