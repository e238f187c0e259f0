package rpcerr_test

import (
	"os"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/server/internal/rpcerr"
	"github.com/lianadb/liana/server/internal/web"
)

func readAPIDoc(t *testing.T) string {
	t.Helper()
	b, err := os.ReadFile("../../../docs/api.md")
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// reasons returns the set of reasons that the server can return.
func reasons() map[string]bool {
	known := map[string]bool{}
	for _, err := range rpcerr.Targets() {
		known[rpcerr.Classify(err).Reason] = true
	}
	return known
}

// The docs must give the same reasons, gRPC codes, HTTP statuses and retry rules as the table.
func TestDocsMatchTheTable(t *testing.T) {
	type row struct{ section, codes string }
	rows, section, known := map[string]row{}, "", reasons()
	_, doc, _ := strings.Cut(readAPIDoc(t), "\n## Errors\n")
	for line := range strings.Lines(doc) {
		if heading, ok := strings.CutPrefix(line, "### "); ok {
			section = strings.TrimSpace(heading)
		}
		if strings.HasPrefix(line, "| `") {
			cells := strings.Split(line, "|")
			reason := strings.Trim(cells[1], " `")
			rows[reason] = row{section, cells[2]}
			if !known[reason] {
				t.Errorf("docs/api.md documents %s, which the server never returns", reason)
			}
		}
	}
	for _, err := range rpcerr.Targets() {
		e := rpcerr.Classify(err)
		row, name, httpStatus := rows[e.Reason], code.Code(e.Code).String(), strconv.Itoa(web.HTTPStatus(err))
		if !strings.Contains(row.codes, " "+name+",") || !strings.Contains(row.codes, httpStatus) {
			t.Errorf("docs/api.md gives %s the codes %q, want %s and %s", e.Reason, row.codes, name, httpStatus)
		}
		if e.Retryable() != (row.section == "Retryable errors") {
			t.Errorf("docs/api.md lists %s under %q, but retryable is %v", e.Reason, row.section, e.Retryable())
		}
		cause := status.Convert(e.Status()).Details()[0].(*errdetails.ErrorInfo).Metadata["cause"]
		if e.Reason == "OVERLOADED" && !strings.Contains(doc, "- `"+cause+"`") {
			t.Errorf("docs/api.md does not explain the overload cause %s", cause)
		}
	}
}
