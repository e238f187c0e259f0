package web

import (
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
)

var (
	// generatedOpenAPI is generated from proto/liana.
	//go:embed openapi.swagger.json
	generatedOpenAPI []byte
	// examplesJSON maps the ID of every operation to an example. The generator accepts examples only
	// per message or field, but a valid vertex type depends on the operation.
	//go:embed examples.json
	examplesJSON []byte
)

// example is a request that succeeds with the default schema.
type example struct {
	Parameters map[string]string // path and query parameters
	Body       json.RawMessage
	Timeout    string // a value for the Grpc-Timeout header, for a stream that does not end
	Note       string // appended to the operation's description
}

type jsonObject = map[string]any

// buildOpenAPI returns the OpenAPI document with the examples added. It omits the services that
// have no HTTP routes.
func buildOpenAPI() ([]byte, error) {
	var examples map[string]example
	var raw map[string]json.RawMessage
	var parsed struct {
		Tags  []jsonObject
		Paths map[string]map[string]jsonObject
	}
	err := errors.Join(json.Unmarshal(examplesJSON, &examples), json.Unmarshal(generatedOpenAPI, &raw),
		json.Unmarshal(generatedOpenAPI, &parsed))
	if err != nil {
		return nil, err
	}

	services := map[any]bool{}
	for _, operations := range parsed.Paths { // any order: the operations are independent
		for _, op := range operations {
			id, _ := op["operationId"].(string)
			e, ok := examples[id]
			if !ok {
				return nil, fmt.Errorf("examples.json has no example for %s", id)
			}
			e.addTo(op)
			service, _, _ := strings.Cut(id, "_")
			services[service] = true
		}
	}

	doc := jsonObject{}
	for name, value := range raw { // any order: fills a map
		doc[name] = value // A raw value keeps the fields of each message in their declared order.
	}
	doc["paths"] = parsed.Paths
	doc["tags"] = slices.DeleteFunc(parsed.Tags, func(tag jsonObject) bool { return !services[tag["name"]] })
	return json.Marshal(doc)
}

// addTo adds the example to an operation. OpenAPI 2 has no examples for path and query parameters,
// so it uses the extension x-example, which Swagger UI reads.
func (e example) addTo(op jsonObject) {
	parameters, _ := op["parameters"].([]any)
	for _, p := range parameters {
		p, _ := p.(jsonObject)
		name, _ := p["name"].(string)
		if p["in"] == "body" {
			// Keywords next to a $ref are ignored, so the reference needs a wrapper.
			p["schema"] = jsonObject{"allOf": []any{p["schema"]}, "example": e.Body}
		} else if value, ok := e.Parameters[name]; ok {
			p["x-example"] = value
		}
	}

	if e.Timeout != "" {
		op["parameters"] = append(parameters, jsonObject{
			"name":        "Grpc-Timeout",
			"in":          "header",
			"type":        "string",
			"x-example":   e.Timeout,
			"description": "The deadline of the request, such as 2S for 2 seconds or 500m for 500 milliseconds.",
		})
	}

	if e.Note != "" {
		description, _ := op["description"].(string)
		op["description"] = strings.TrimSpace(description + "\n\n" + e.Note)
	}
}
