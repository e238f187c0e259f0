package main

import (
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/compiler/protogen"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// requiredFields lists the fields that every valid message has, by the name of the message. It omits a field that
// has an alternative, such as VertexBatch.ids. The tests of package server/node compare it with the server.
var requiredFields = map[string][]string{
	// These messages occur in both requests and responses.
	"Edge":        {"src", "type", "dst"},
	"Vertex":      {"type", "id"},
	"VertexBatch": {"types"},

	// Without these fields, a request fails or does nothing.
	"AddEdgeRequest":          {"edge"},
	"BatchCountEdgesRequest":  {"vertices", "lists"},
	"BatchGetCountersRequest": {"counters"},
	"BatchIncrByRequest":      {"increments"},
	"CombineListsRequest":     {"a", "b", "op"},
	"Condition":               {"type"},
	"DeleteEdgeRequest":       {"src", "type", "dst"},
	"EdgeList":                {"vertex", "type"},
	"ExportVerticesRequest":   {"vertex_type"},
	"ExportedCount":           {"type"},
	"GetVerticesRequest":      {"vertices"},
	"HasEdgesRequest":         {"type"},
	"IncrByRequest":           {"increment"},
	"Increment":               {"counter"},
	"IntersectManyRequest":    {"a", "vertices", "type"},
	"ListKind":                {"type"},
	"ListTop":                 {"list"},
	"MetricWindow":            {"metric"},
	"MutateEdgesRequest":      {"mutations"},
	"Mutation":                {"op", "type", "src_id", "dst_id"},
	"PutSchemaRequest":        {"yaml"},
	"Quota":                   {"name", "limit", "period_seconds"},
	"Step":                    {"type"},
	"ToggleEdgeRequest":       {"edge"},
	"TraverseRequest":         {"start", "steps"},
	"UpdateEdgeRequest":       {"edge"},
	"WriterCall":              {"id_high", "id_low", "sequence"},

	// The server always sets these messages in a response.
	"Counter":            {"counter"},
	"GetClusterResponse": {"health"},
	"GetEdgeResponse":    {"edge"},
	"GetStatusResponse":  {"health"},
	"HiddenVertex":       {"vertex"},
	"RankedVertex":       {"vertex"},
	"ReachedVertex":      {"vertex"},
	"WindowColumn":       {"range"},
}

func isRequired(f *protogen.Field) bool {
	return slices.Contains(requiredFields[f.Parent.GoIdent.GoName], string(f.Desc.Name()))
}

// checkRequiredFields returns an error if requiredFields names a field that files do not declare.
func checkRequiredFields(files []*protogen.File) error {
	for _, message := range slices.Sorted(maps.Keys(requiredFields)) {
		for _, field := range requiredFields[message] {
			declares := func(file *protogen.File) bool {
				m := file.Desc.Messages().ByName(protoreflect.Name(message))
				return m != nil && m.Fields().ByName(protoreflect.Name(field)) != nil
			}
			if !slices.ContainsFunc(files, declares) {
				return fmt.Errorf("required.go names the unknown field %s.%s", message, field)
			}
		}
	}
	return nil
}
