package main

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"regexp"
	"strings"

	"google.golang.org/protobuf/compiler/protogen"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// A schema is a JSON Schema.
type schema struct {
	Ref                  string     `json:"$ref,omitempty"`
	Type                 any        `json:"type,omitzero"` // a name or a list of names
	Format               string     `json:"format,omitempty"`
	Description          string     `json:"description,omitempty"`
	Enum                 []string   `json:"enum,omitempty"`
	Items                *schema    `json:"items,omitzero"`
	Required             []string   `json:"required,omitempty"`
	Properties           orderedMap `json:"properties,omitzero"`
	AdditionalProperties any        `json:"additionalProperties,omitzero"` // false or a schema
}

// An orderedMap is a JSON object whose members keep their order.
type orderedMap []member

type member struct {
	name  string
	value any
}

// MarshalJSONTo implements json.MarshalerTo.
func (m orderedMap) MarshalJSONTo(out *jsontext.Encoder) error {
	if err := out.WriteToken(jsontext.BeginObject); err != nil {
		return err
	}
	for _, member := range m {
		if err := out.WriteToken(jsontext.String(member.name)); err != nil {
			return err
		}
		if err := json.MarshalEncode(out, member.value); err != nil {
			return err
		}
	}
	return out.WriteToken(jsontext.EndObject)
}

// A place is where a value occurs, which determines its forms.
type place int

const (
	inURL place = iota
	inRequest
	inResponse
)

func reference(name string) *schema { return &schema{Ref: "#/components/schemas/" + name} }

// define adds a named schema to the document, and returns a reference to it.
func (g *generator) define(name string, s *schema) *schema {
	g.doc.Components.Schemas[name] = s
	return reference(name)
}

func schemaName(ident protogen.GoIdent) string { return strings.ReplaceAll(ident.GoName, "_", "") }

func (g *generator) markInResponses(m *protogen.Message) {
	g.inResponses[m] = true
	for _, f := range m.Fields {
		if f.Message != nil && !g.inResponses[f.Message] {
			g.markInResponses(f.Message)
		}
	}
}

// message returns a reference to the schema of m. The API has no recursive messages.
func (g *generator) message(m *protogen.Message, p place) *schema {
	name := schemaName(m.GoIdent)
	if p == inRequest && g.inResponses[m] {
		name += "Input"
	}

	s := g.object(m.Fields, p)
	s.Description = commentText(m.Comments)
	return g.define(name, s)
}

func (g *generator) object(fields []*protogen.Field, p place) *schema {
	s := &schema{Type: "object"}
	if p == inRequest {
		s.AdditionalProperties = false
	}

	for _, f := range fields {
		name := string(f.Desc.Name())
		property := g.field(f, p)
		property.Description = commentText(f.Comments)
		s.Properties = append(s.Properties, member{name, property})

		// A response omits only the fields for which unset differs from the default value.
		alwaysSent := p == inResponse && !f.Desc.HasPresence()
		if alwaysSent || isRequired(f) {
			s.Required = append(s.Required, name)
		}
	}
	return s
}

func (g *generator) field(f *protogen.Field, p place) *schema {
	switch {
	case f.Desc.IsMap():
		return &schema{Type: "object", AdditionalProperties: g.value(f.Message.Fields[1], p)}
	case f.Desc.IsList():
		return &schema{Type: "array", Items: g.value(f, p)}
	default:
		return g.value(f, p)
	}
}

// vertexIDField matches the names of the string fields in which the server also accepts a number.
var vertexIDField = regexp.MustCompile(`^(src_|dst_)?ids?$`)

// value returns the schema of one value of f.
func (g *generator) value(f *protogen.Field, p place) *schema {
	stringOrInteger := &schema{Type: []string{"string", "integer"}}

	switch kind := f.Desc.Kind(); kind {
	case protoreflect.MessageKind:
		return g.message(f.Message, p)
	case protoreflect.EnumKind:
		return g.enum(f.Enum)
	case protoreflect.BoolKind:
		return &schema{Type: "boolean"}
	case protoreflect.BytesKind:
		return &schema{Type: "string", Format: "byte"}
	case protoreflect.FloatKind, protoreflect.DoubleKind:
		return &schema{Type: "number", Format: kind.String()}
	case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Sfixed32Kind:
		return &schema{Type: "integer", Format: "int32"}
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		return &schema{Type: "integer", Format: "int64"}

	case protoreflect.StringKind:
		if p == inRequest && vertexIDField.MatchString(string(f.Desc.Name())) {
			return stringOrInteger
		}
		return &schema{Type: "string"}

	default: // an integer of 64 bits
		if p == inRequest {
			return stringOrInteger
		}
		return &schema{Type: "string"}
	}
}

func (g *generator) enum(e *protogen.Enum) *schema {
	s := &schema{Type: "string"}
	description := commentText(e.Comments) + "\n"
	for _, value := range e.Values {
		s.Enum = append(s.Enum, string(value.Desc.Name()))
		if text := commentText(value.Comments); text != "" {
			description += fmt.Sprintf("\n- `%s`: %s", value.Desc.Name(), text)
		}
	}

	s.Description = strings.TrimSpace(description)
	return g.define(schemaName(e.GoIdent), s)
}
