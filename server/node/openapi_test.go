package node_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
)

// operation is the part of an OpenAPI operation from which Swagger UI builds a request.
type operation struct {
	method, path string

	OperationID, Description string
	Parameters               []struct {
		Name, In string
		Required bool
		Example  any
	}
	RequestBody apiBody
	Responses   map[string]apiBody
}

type apiBody struct {
	Content map[string]struct {
		Schema  *apiSchema
		Example json.RawMessage
	}
}

// request returns the request that Swagger UI sends if the user changes nothing.
func (op *operation) request(t *testing.T, baseURL string) *http.Request {
	return op.requestWith(t, baseURL, op.RequestBody.Content["application/json"].Example)
}

// requestWith is like request, but replaces the body.
func (op *operation) requestWith(t *testing.T, baseURL string, body []byte) *http.Request {
	path, query, header := op.path, url.Values{}, http.Header{}
	if body != nil {
		header.Set("Content-Type", "application/json")
	}
	for _, p := range op.Parameters {
		value := fmt.Sprint(p.Example)
		switch {
		case p.Example == nil && p.Required:
			t.Errorf("%s: the required parameter %s has no example", op.OperationID, p.Name)
		case p.Example == nil:
		case p.In == "path":
			path = strings.Replace(path, "{"+p.Name+"}", url.PathEscape(value), 1)
		case p.In == "query":
			query.Set(p.Name, value)
		default:
			header.Set(p.Name, value)
		}
	}
	req := checked(http.NewRequestWithContext(testContext(t), op.method, baseURL+path+"?"+query.Encode(),
		bytes.NewReader(body)))(t)
	req.Header = header
	return req
}

func send(t *testing.T, req *http.Request) (status int, body string) {
	t.Helper()
	req.Close = true
	resp := checked(http.DefaultClient.Do(req))(t)
	defer resp.Body.Close()
	return resp.StatusCode, string(checked(io.ReadAll(resp.Body))(t))
}

func fetchOperations(t *testing.T, baseURL string) (map[string]*operation, apiSchemas) {
	status, text := send(t, checked(http.NewRequest(http.MethodGet, baseURL+"/openapi.json", nil))(t))
	var doc struct {
		Paths      map[string]map[string]*operation
		Components struct{ Schemas apiSchemas }
	}
	if err := json.Unmarshal([]byte(text), &doc); err != nil || len(doc.Paths) == 0 {
		t.Fatalf("/openapi.json: status %d, %v: %.200s", status, err, text)
	}
	byID := map[string]*operation{}
	for path, operations := range doc.Paths {
		for method, op := range operations {
			op.method, op.path = strings.ToUpper(method), path
			byID[op.OperationID] = op
		}
	}
	return byID, doc.Components.Schemas
}

// TestOpenAPIExamplesSucceed sends the example of every operation at /docs to a node with the
// default configuration. The examples must work in any order, and each response must match its schema.
func TestOpenAPIExamplesSucceed(t *testing.T) {
	t.Parallel()
	// These examples cannot succeed here. Their descriptions must name the error.
	wantErrors := map[string]string{
		"Cache_GetCacheStats": "CACHE_DISABLED", "Cache_ListHotKeys": "CACHE_DISABLED",
		"Graph_GetRanking": "INVALID_FIELD",
	}
	cfg := testConfig(t)
	cfg.Shards = 2
	n := startNode(t, cfg)
	checked(0, n.WaitReady(testContext(t)))(t)
	baseURL := "http://" + n.Info().HTTPAddr
	operations, schemas := fetchOperations(t, baseURL)
	for id, op := range operations {
		if strings.Contains(op.Description, "needs the edge that the example of POST /v1/edges adds") {
			send(t, operations["Graph_AddEdge"].request(t, baseURL))
		}
		req := op.request(t, baseURL)
		status, body := send(t, req)
		schemas.checkResponse(t, op, status, body)
		if req.Header.Get("Grpc-Timeout") != "" {
			// An endless stream is valid if only its deadline ends it.
			if last := body[max(0, strings.LastIndex(body, `{"error"`)):]; !strings.Contains(last, `"code":4,`) {
				t.Errorf("%s: the stream ended with %s, want DEADLINE_EXCEEDED", id, last)
			}
			continue
		}
		if reason, ok := wantErrors[id]; ok {
			if !strings.Contains(body, fmt.Sprintf("%q", reason)) || !strings.Contains(op.Description, reason) {
				t.Errorf("%s: want %s in the response %s and in the description %q", id, reason, body, op.Description)
			}
			continue
		}
		if hasFailed(status, body) {
			t.Errorf("%s %s: got status %d: %s", req.Method, req.URL.RequestURI(), status, body)
		}
	}
}

// hasFailed also finds the errors that streams and batches report in the body of a successful response.
func hasFailed(status int, body string) bool {
	return status != http.StatusOK || strings.Contains(body, `{"error"`) || strings.Contains(body, `"errors":[{`)
}
