package node_test

import (
	"encoding/json"
	"maps"
	"math"
	"net/http"
	"path"
	"slices"
	"strings"
	"testing"
)

// apiSchema is the part of JSON Schema that the OpenAPI document uses.
type apiSchema struct {
	Ref        string `json:"$ref"`
	Type       any
	Enum       []any
	Items      *apiSchema
	Required   []string
	Properties map[string]*apiSchema
}

// apiSchemas holds the named schemas of the document.
type apiSchemas map[string]*apiSchema

// walk checks that value matches s. It calls visit, unless that is nil, for each field of each message in value.
func (all apiSchemas) walk(
	t *testing.T, name string, s *apiSchema, value any, visit func(message map[string]any, schema, field string),
) {
	t.Helper()
	if s.Ref != "" {
		name = path.Base(s.Ref)
		s = all[name]
	}

	types, isList := s.Type.([]any)
	if !isList {
		types = []any{s.Type}
	}
	isType := func(want any) bool { return hasJSONType(value, want) }
	outsideEnum := s.Enum != nil && !slices.Contains(s.Enum, value)
	if outsideEnum || !slices.ContainsFunc(types, isType) {
		t.Errorf("%s: %#v does not match the type %v %v", name, value, s.Type, s.Enum)
		return
	}

	switch value := value.(type) {
	case []any:
		for _, item := range value {
			all.walk(t, name, s.Items, item, visit)
		}

	case map[string]any:
		for _, field := range s.Required {
			if _, ok := value[field]; !ok {
				t.Errorf("%s lacks the required field %s: %v", name, field, value)
			}
		}
		if s.Properties == nil { // a map
			return
		}

		for _, field := range slices.Sorted(maps.Keys(value)) {
			if s.Properties[field] == nil {
				t.Errorf("%s has the undeclared field %s", name, field)
				continue
			}
			all.walk(t, name+"."+field, s.Properties[field], value[field], visit)
			if visit != nil {
				visit(value, name, field)
			}
		}
	}
}

func hasJSONType(value, want any) bool {
	switch value := value.(type) {
	case string:
		return want == "string"
	case bool:
		return want == "boolean"
	case float64:
		if want == "integer" {
			return value == math.Trunc(value)
		}
		return want == "number"
	case []any:
		return want == "array"
	case map[string]any:
		return want == "object"
	default:
		return false
	}
}

// checkResponse checks a response, or each line of a stream, against the schema that op declares for it.
func (all apiSchemas) checkResponse(t *testing.T, op *operation, status int, body string) {
	t.Helper()
	s := all["Status"]
	if status == http.StatusOK {
		content := op.Responses["200"].Content
		if s = content["application/json"].Schema; s == nil {
			s = content["application/x-ndjson"].Schema
		}
	}

	for line := range strings.Lines(body) {
		var value any
		checked(0, json.Unmarshal([]byte(line), &value))(t)
		all.walk(t, op.OperationID, s, value, nil)
	}
}

// TestOpenAPIRequiredFields omits each field of each example in turn. The server must reject the request if the
// document calls the field required, and accept it otherwise.
func TestOpenAPIRequiredFields(t *testing.T) {
	t.Parallel()
	exceptions := []string{
		// These fields have an alternative, or only another field requires them.
		"CounterRefInput.key", "CounterRefInput.metric", "CounterRefInput.vertex", "DeleteVertexRequest.vertices",
		"GetVertexJobRequest.vertices", "GetVerticesRequest.viewer", "HasEdgesRequest.src_ids",
		"HideVertexRequest.vertices", "UnhideVertexRequest.vertices",
		// The default values of these fields are valid, but not in these examples.
		"Condition.absent", "EdgeList.direction", "ExportedCount.direction", "IntersectManyRequest.direction",
		"ListKind.direction", "PutSchemaRequest.dry_run",
		// Without these required fields, a request is an empty batch, which succeeds and does nothing.
		"BatchCountEdgesRequest.vertices", "BatchGetCountersRequest.counters", "BatchIncrByRequest.increments",
		"GetVerticesRequest.vertices", "IntersectManyRequest.vertices", "MutateEdgesRequest.mutations",
	}

	n := startNode(t, testConfig(t))
	checked(0, n.WaitReady(testContext(t)))(t)
	baseURL := "http://" + n.Info().HTTPAddr
	operations, schemas := fetchOperations(t, baseURL)

	for _, id := range slices.Sorted(maps.Keys(operations)) {
		op := operations[id]
		content, ok := op.RequestBody.Content["application/json"]
		if !ok {
			continue
		}
		send(t, operations["Graph_AddEdge"].request(t, baseURL)) // An update needs this edge.

		var body any
		checked(0, json.Unmarshal(content.Example, &body))(t)
		schemas.walk(t, id, content.Schema, body, func(message map[string]any, schema, field string) {
			if slices.Contains(exceptions, schema+"."+field) {
				return
			}

			value := message[field]
			delete(message, field)
			status, response := send(t, op.requestWith(t, baseURL, checked(json.Marshal(body))(t)))
			message[field] = value

			if required := slices.Contains(schemas[schema].Required, field); required != hasFailed(status, response) {
				t.Errorf("%s: %s.%s has required = %t, but the response without it is %d %.150s",
					id, schema, field, required, status, response)
			}
		})
	}
}
