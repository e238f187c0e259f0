package main

import (
	"encoding/json/jsontext"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/compiler/protogen"
	"google.golang.org/protobuf/proto"
)

type operation struct {
	ID          string          `json:"operationId"`
	Tags        []string        `json:"tags"`
	Summary     string          `json:"summary"`
	Description string          `json:"description,omitempty"`
	Parameters  []parameter     `json:"parameters,omitempty"`
	RequestBody *body           `json:"requestBody,omitzero"`
	Responses   map[string]body `json:"responses"`
}

type parameter struct {
	Name        string  `json:"name"`
	In          string  `json:"in"`
	Description string  `json:"description,omitempty"`
	Required    bool    `json:"required,omitzero"`
	Schema      *schema `json:"schema"`
	Example     any     `json:"example,omitzero"`
}

// A body is a request body or a response.
type body struct {
	Ref         string     `json:"$ref,omitempty"`
	Description string     `json:"description,omitempty"`
	Required    bool       `json:"required,omitzero"`
	Content     orderedMap `json:"content,omitzero"` // by media type
}

type content struct {
	Schema  *schema        `json:"schema"`
	Example jsontext.Value `json:"example,omitzero"`
}

// An example is a request that succeeds after "liana demo". It belongs to an operation instead of a message,
// because a valid vertex type depends on the operation.
type example struct {
	Parameters map[string]any `json:"parameters"` // of the path and the query, by the field's name
	Body       jsontext.Value `json:"body"`
	Timeout    string         `json:"timeout"` // for the Grpc-Timeout header of a stream that does not end
	Note       string         `json:"note"`    // appended to the operation's description
}

// A route is one HTTP binding of a method.
type route struct {
	id     string
	method *protogen.Method
	rule   *annotations.HttpRule
}

func routesOf(service *protogen.Service) []route {
	var routes []route
	for _, m := range service.Methods {
		rule, _ := proto.GetExtension(m.Desc.Options(), annotations.E_Http).(*annotations.HttpRule)
		if rule == nil {
			continue
		}

		id := service.GoName + "_" + m.GoName
		routes = append(routes, route{id, m, rule})
		for i, additional := range rule.GetAdditionalBindings() {
			routes = append(routes, route{id + strconv.Itoa(i+2), m, additional})
		}
	}
	return routes
}

// pattern returns the HTTP method in lowercase, and the path template.
func (r route) pattern() (method, template string) {
	rule := r.rule.ProtoReflect()
	field := rule.WhichOneof(rule.Descriptor().Oneofs().ByName("pattern"))
	return string(field.Name()), rule.Get(field).String()
}

// pathVariable matches {field} or {field=pattern} in a path template.
var pathVariable = regexp.MustCompile(`\{([^}=]+)[^}]*\}`)

func (g *generator) addOperation(r route) error {
	e, ok := g.examples[r.id]
	if !ok {
		return fmt.Errorf("examples.json has no example for %s", r.id)
	}

	summary, description := splitFirstSentence(commentText(r.method.Comments))
	failure := body{Ref: "#/components/responses/Error"}
	op := &operation{
		ID:          r.id,
		Tags:        []string{r.method.Parent.GoName},
		Summary:     summary,
		Description: strings.TrimSpace(description + "\n\n" + e.Note),
		Responses:   map[string]body{"200": g.response(r.method), "default": failure},
	}

	// The name of a path parameter is never sent. It must not have dots, which openapi-python-client rejects.
	fields := g.parameters(r.method.Input, "", true)
	method, path := r.pattern()
	var inPath []string
	for _, match := range pathVariable.FindAllStringSubmatch(path, -1) {
		variable, name := match[0], match[1]
		i := slices.IndexFunc(fields, func(p parameter) bool { return p.Name == name })
		p := fields[i]
		p.Name, p.In, p.Required, p.Example = strings.ReplaceAll(name, ".", "_"), "path", true, e.Parameters[name]

		op.Parameters = append(op.Parameters, p)
		path = strings.Replace(path, variable, "{"+p.Name+"}", 1)
		fields = slices.Delete(fields, i, i+1)
		inPath = append(inPath, name)
	}

	switch r.rule.GetBody() {
	case "":
		for _, p := range fields {
			p.Example = e.Parameters[p.Name]
			op.Parameters = append(op.Parameters, p)
		}
	case "*":
		request := content{Schema: g.requestBody(r.method, inPath), Example: e.Body}
		op.RequestBody = &body{Required: true, Content: orderedMap{{"application/json", request}}}
	default:
		return fmt.Errorf(`%s: only the body "*" is supported`, r.id)
	}

	if e.Timeout != "" {
		op.Parameters = append(op.Parameters, parameter{
			Name: "Grpc-Timeout", In: "header", Schema: &schema{Type: "string"}, Example: e.Timeout,
			Description: "The deadline of the request, such as 2S for 2 seconds or 500m for 500 milliseconds.",
		})
	}

	if g.doc.Paths[path] == nil {
		g.doc.Paths[path] = map[string]*operation{}
	}
	g.doc.Paths[path][method] = op
	return nil
}

var sentenceEnd = regexp.MustCompile(`\.\s+`)

func splitFirstSentence(text string) (first, rest string) {
	end := sentenceEnd.FindStringIndex(text)
	if end == nil {
		return text, ""
	}
	return text[:end[0]+1], text[end[1]:]
}

// parameters returns a query parameter for each field of m that a URL can set, with nested names such as window.since.
func (g *generator) parameters(m *protogen.Message, prefix string, required bool) []parameter {
	var parameters []parameter
	for _, f := range m.Fields {
		name := prefix + string(f.Desc.Name())
		switch {
		case f.Message == nil:
			parameters = append(parameters, parameter{
				Name: name, In: "query", Description: commentText(f.Comments),
				Required: required && isRequired(f), Schema: g.field(f, inURL),
			})
		case !f.Desc.IsList() && !f.Desc.IsMap():
			parameters = append(parameters, g.parameters(f.Message, name+".", required && isRequired(f))...)
		}
	}
	return parameters
}

// requestBody returns the schema of a request without the fields that its path sets.
func (g *generator) requestBody(m *protogen.Method, inPath []string) *schema {
	if len(inPath) == 0 {
		return g.message(m.Input, inRequest)
	}

	rest := slices.DeleteFunc(slices.Clone(m.Input.Fields), func(f *protogen.Field) bool {
		return slices.ContainsFunc(inPath, func(name string) bool {
			outermost, _, _ := strings.Cut(name, ".")
			return outermost == string(f.Desc.Name())
		})
	})
	return g.define(strings.TrimSuffix(m.Input.GoIdent.GoName, "Request")+"Body", g.object(rest, inRequest))
}

func (g *generator) response(m *protogen.Method) body {
	result := g.message(m.Output, inResponse)
	if !m.Desc.IsStreamingServer() {
		return body{Description: "The result.", Content: orderedMap{{"application/json", content{Schema: result}}}}
	}

	line := g.define(m.Output.GoIdent.GoName+"Line", &schema{
		Type:        "object",
		Description: "One line of a stream. It has either a result or an error.",
		Properties:  orderedMap{{"result", result}, {"error", reference("Status")}},
	})
	return body{
		Description: "A stream with one JSON object per line. If it fails, its last line has an error.",
		Content: orderedMap{
			{"application/x-ndjson", content{Schema: line}},
			// A generator that does not know the first type would drop the response. This one makes it return bytes.
			{"application/octet-stream", content{Schema: &schema{Type: "string", Format: "binary"}}},
		},
	}
}
