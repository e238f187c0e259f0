package console

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"google.golang.org/grpc"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/internal/capacity"
	"github.com/lianadb/liana/server/internal/web"
)

// destinationConn reports the ID of the destination of each edge that is added or deleted.
type destinationConn struct {
	grpc.ClientConnInterface
	ids chan string
}

func (c destinationConn) Invoke(_ context.Context, _ string, req, _ any, _ ...grpc.CallOption) error {
	switch req := req.(type) {
	case *lianav1.AddEdgeRequest:
		c.ids <- req.GetEdge().GetDst().GetId()
	case *lianav1.DeleteEdgeRequest:
		c.ids <- req.GetDst().GetId()
	}
	return nil
}

// executeScript types a text into a field of an operation in Swagger UI, and sends the request. It returns the
// validation errors that the page shows instead, if any.
const executeScript = `(async (operation, field, text) => {
  const waitFor = async (find) => {
    while (!find()) await new Promise((resolve) => setTimeout(resolve, 20));
    return find();
  };
  const element = (selector) => document.querySelector("#operations-Graph-" + operation + " " + selector);
  const stored = () => {
    const request = ui.specSelectors.operations().find((o) => o.getIn(["operation", "operationId"]) === operation);
    const route = [request.get("path"), request.get("method")];
    return [ui.oas3Selectors.requestBodyValue(...route), ...ui.specSelectors.parameterValues(route).values()];
  };

  (await waitFor(() => element(".opblock-summary-control"))).click();
  const input = await waitFor(() => element(field)?.value && element(field));
  Object.getOwnPropertyDescriptor(input.constructor.prototype, "value").set.call(input, text);
  input.dispatchEvent(new Event("input", { bubbles: true }));
  await waitFor(() => stored().includes(text)); // The page stores a text after a delay.

  element(".execute").click();
  await waitFor(() => element(":is(.live-responses-table, .validation-errors)"));
  return element(".validation-errors")?.textContent ?? "";
})(...%s)`

// TestAPIReferenceSendsIDsUnchanged is here because this package has the browser.
func TestAPIReferenceSendsIDsUnchanged(t *testing.T) {
	conn := destinationConn{ids: make(chan string, 1)}
	gateway, err := web.New(web.Config{
		Conn: conn, IOTimeout: time.Minute, MaxBodyBytes: 1 << 20,
		Admit: func(*http.Request) (capacity.Share, error) {
			return capacity.NewLimit("bytes", "max_bytes", 8<<20).Share(capacity.Unauthenticated, capacity.Read), nil
		},
		Weigh: func(body []byte) (int64, error) { return int64(len(body)), nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	gateway.Mount(mux)
	server := httptest.NewServer(gateway.Handler(mux))
	t.Cleanup(server.Close)
	b := startBrowser(t, server.URL)

	const idField = `[data-param-name="dst_id"] input`
	const awkward = " a%2Fb/c?d#e+{type} 100% 标签:exists "
	const largeID = "18446744073709551613"
	for _, c := range []struct{ operation, field, text, want string }{
		{"Graph_DeleteEdge", idField, "hello%20world", "hello%20world"},
		{"Graph_DeleteEdge", idField, awkward, awkward},
		{"Graph_AddEdge", "textarea", `{"edge": {"dst": {"type": "note", "id": ` + largeID + `}}}`, largeID},
	} {
		args, err := json.Marshal([]string{c.operation, c.field, c.text})
		if err != nil {
			t.Fatal(err)
		}

		b.open("/docs")
		if refusal := eval[string](b, fmt.Sprintf(executeScript, args)); refusal != "" {
			t.Errorf("%s: the page refuses %q: %s", c.operation, c.text, refusal)
		} else if got := <-conn.ids; got != c.want {
			t.Errorf("%s: the server got the ID %q, want %q", c.operation, got, c.want)
		}
	}
}
