// Command protoc-gen-openapi is a plugin for buf that writes the OpenAPI 3.1 document of the HTTP routes.
//
// The generator of grpc-gateway does not fit, because it writes field names in camel case, and has one schema for
// a message in both directions. Liana's responses use the names of the .proto files and include default values, so
// they have fields that a request may omit. Its requests also accept numbers where a response has strings.
//
// Every operation needs an entry in examples.json. The table in required.go names the required fields, and
// template.json has the parts of the document that do not come from the .proto files.
package main

import (
	_ "embed"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"strings"

	"google.golang.org/protobuf/compiler/protogen"
	"google.golang.org/protobuf/types/pluginpb"
)

var (
	//go:embed template.json
	templateJSON []byte
	//go:embed examples.json
	examplesJSON []byte
)

type document struct {
	OpenAPI    string                           `json:"openapi"`
	Info       jsontext.Value                   `json:"info"`
	Security   jsontext.Value                   `json:"security"`
	Tags       []tag                            `json:"tags"`
	Paths      map[string]map[string]*operation `json:"paths"` // by path and method
	Components struct {
		SecuritySchemes jsontext.Value `json:"securitySchemes"`
		Responses       jsontext.Value `json:"responses"`
		Schemas         map[string]any `json:"schemas"`
	} `json:"components"`
}

type tag struct {
	Name        string `json:"name"`
	Description string `json:"description"`
}

// A generator builds the document.
type generator struct {
	doc      document
	examples map[string]example // by operation ID
	// inResponses holds the messages that can occur in a response.
	inResponses map[*protogen.Message]bool
}

func main() {
	protogen.Options{}.Run(generate)
}

func generate(plugin *protogen.Plugin) error {
	plugin.SupportedFeatures = uint64(pluginpb.CodeGeneratorResponse_FEATURE_PROTO3_OPTIONAL)

	g := &generator{inResponses: map[*protogen.Message]bool{}}
	err := errors.Join(
		json.Unmarshal(templateJSON, &g.doc, json.RejectUnknownMembers(true)),
		json.Unmarshal(examplesJSON, &g.examples, json.RejectUnknownMembers(true)),
		checkRequiredFields(plugin.Files),
	)
	if err != nil {
		return err
	}

	var routes []route
	for _, file := range plugin.Files {
		for _, service := range file.Services {
			if own := routesOf(service); len(own) > 0 {
				g.doc.Tags = append(g.doc.Tags, tag{service.GoName, commentText(service.Comments)})
				routes = append(routes, own...)
			}
		}
	}

	// The name of a request's schema depends on whether any response has the same message.
	for _, r := range routes {
		g.markInResponses(r.method.Output)
	}
	for _, r := range routes {
		if err := g.addOperation(r); err != nil {
			return err
		}
	}

	out := plugin.NewGeneratedFile("openapi.json", "")
	if err := json.MarshalWrite(out, g.doc, json.Deterministic(true), jsontext.WithIndent("  ")); err != nil {
		return err
	}
	out.P()
	return nil
}

// commentText returns the comment above a declaration, with each paragraph on one line. Swagger UI would show the
// line breaks of the source.
func commentText(comments protogen.CommentSet) string {
	var paragraphs []string
	for paragraph := range strings.SplitSeq(string(comments.Leading), "\n\n") {
		paragraphs = append(paragraphs, strings.Join(strings.Fields(paragraph), " "))
	}
	return strings.Join(paragraphs, "\n\n")
}
