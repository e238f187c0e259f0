package rpcerr_test

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lianadb/liana/kv/kvtest/goldentest"
	"github.com/lianadb/liana/server/internal/rpcerr"
	"github.com/lianadb/liana/server/internal/web"
)

// errorSections divides the reference. An error belongs to the first section that includes it.
var errorSections = []struct {
	title, introduction string
	includes            func(rpcerr.Error) bool
}{
	{
		"Retryable errors", "The request changed nothing. Send it again after the delay.",
		rpcerr.Error.Retryable,
	},
	{
		"Outages that a retry does not end",
		"The request changed nothing. The clients report these errors as `Unavailable`, but do not retry them.",
		func(e rpcerr.Error) bool { return e.Code == codes.Unavailable || e.Reason == "DEADLINE_EXCEEDED" },
	},
	{
		"Writes that may have taken effect",
		"These errors are not marked as retryable, because a second attempt could apply a write twice.",
		func(e rpcerr.Error) bool {
			return e.Code == codes.Unknown || e.Code == codes.Canceled || e.Reason == "INVERSE_PENDING"
		},
	},
	{
		"Server faults", "The message contains a reference that you can search for in the node's log.",
		func(e rpcerr.Error) bool { return e.Code == codes.Internal || e.Code == codes.DataLoss },
	},
	{
		"Other errors",
		"The server has rejected the request or ended the stream. Address the cause before you try again.",
		func(rpcerr.Error) bool { return true },
	},
}

// The test generates docs/reference/errors.md from the error table and its comments.
func TestErrorsReference(t *testing.T) {
	source, err := os.ReadFile("table.go")
	if err != nil {
		t.Fatal(err)
	}

	var page strings.Builder
	remaining := rpcerr.Targets()
	for _, s := range errorSections {
		inSection := func(err error) bool { return s.includes(rpcerr.Classify(err)) }
		var rows []string
		for _, err := range remaining {
			if inSection(err) {
				rows = append(rows, errorRow(t, string(source), err))
			}
		}
		remaining = slices.DeleteFunc(remaining, inSection)

		slices.Sort(rows)
		fmt.Fprintf(&page, "\n## %s\n\n%s\n\n", s.title, s.introduction)
		page.WriteString("| Reason | gRPC | HTTP | Retryable | Meaning |\n|---|---|---|---|---|\n")
		page.WriteString(strings.Join(rows, ""))
	}
	goldentest.CheckReference(t, "../../../docs/reference/errors.md", page.String())
}

// errorRow describes the status that a client receives for err.
func errorRow(t *testing.T, source string, err error) string {
	t.Helper()
	e := rpcerr.Classify(err)
	id, name, retry := e.Reason, "`"+e.Reason+"`", "no"
	for _, detail := range status.Convert(e.Status()).Details() {
		switch detail := detail.(type) {
		case *errdetails.ErrorInfo:
			if cause := detail.Metadata["cause"]; cause != "" {
				id += "/" + cause
				name += ", cause `" + cause + "`"
			}
		case *errdetails.RetryInfo:
			retry = "after " + detail.RetryDelay.AsDuration().String()
		}
	}

	meaning := goldentest.CommentAbove(t, source, strconv.Quote(id))
	return goldentest.TableRow(name, code.Code(e.Code).String(), strconv.Itoa(web.HTTPStatus(err)), retry, meaning)
}
