package web

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// serviceFiles returns the proto files of the services that the adapter exposes.
func serviceFiles() []protoreflect.FileDescriptor {
	return []protoreflect.FileDescriptor{
		pb.File_liana_v1_graph_proto, pb.File_liana_v1_counters_proto, pb.File_liana_v1_admin_proto,
		pb.File_liana_v1_cluster_proto, pb.File_liana_v1_cache_proto, pb.File_liana_v1_changes_proto,
		toolsv1.File_liana_tools_v1_activity_proto,
	}
}

// routeTable maps "METHOD pattern" to a route.
type routeTable map[string]route

// route describes how an HTTP request maps to a request message.
type route struct {
	input      protoreflect.MessageDescriptor
	hasBody    bool // fields that are not in the path come from the body, not the query
	pathFields []string
}

// pathVariable matches {field} or {field=pattern} in a path template.
var pathVariable = regexp.MustCompile(`\{([^}=]+)(?:=([^}]+))?\}`)

func newRoutes(files []protoreflect.FileDescriptor) routeTable {
	rs := routeTable{}
	for _, f := range files {
		for i := range f.Services().Len() {
			methods := f.Services().Get(i).Methods()
			for j := range methods.Len() {
				rs.add(methods.Get(j))
			}
		}
	}
	return rs
}

func (rs routeTable) add(m protoreflect.MethodDescriptor) {
	rule, _ := proto.GetExtension(m.Options(), annotations.E_Http).(*annotations.HttpRule)
	if rule == nil {
		return
	}
	for _, r := range append([]*annotations.HttpRule{rule}, rule.GetAdditionalBindings()...) {
		method, pattern := methodAndPattern(r)
		rt := route{input: m.Input(), hasBody: r.GetBody() != ""}
		for _, v := range pathVariable.FindAllStringSubmatch(pattern, -1) {
			rt.pathFields = append(rt.pathFields, v[1])
			// Normalize the template to the form of runtime.Pattern.String.
			pattern = strings.Replace(pattern, v[0], "{"+v[1]+"="+cmp.Or(v[2], "*")+"}", 1)
		}
		rs[method+" "+pattern] = rt
	}
}

func methodAndPattern(r *annotations.HttpRule) (method, pattern string) {
	switch p := r.GetPattern().(type) {
	case *annotations.HttpRule_Get:
		return http.MethodGet, p.Get
	case *annotations.HttpRule_Post:
		return http.MethodPost, p.Post
	case *annotations.HttpRule_Put:
		return http.MethodPut, p.Put
	case *annotations.HttpRule_Patch:
		return http.MethodPatch, p.Patch
	case *annotations.HttpRule_Delete:
		return http.MethodDelete, p.Delete
	}
	return "", ""
}

// validate is a middleware that rejects invalid input that grpc-gateway would silently accept, such
// as a misspelled query parameter or a path value that is not valid UTF-8.
func (rs routeTable) validate(next runtime.HandlerFunc) runtime.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request, params map[string]string) {
		pattern, _ := runtime.HTTPPattern(r.Context())
		rt, ok := rs[r.Method+" "+pattern.String()]
		if !ok { // cannot happen: all routes come from the proto files
			next(w, r, params)
			return
		}

		for name, value := range params { // any order: any invalid value rejects the request
			if !utf8.ValidString(value) {
				writeStatus(w, http.StatusBadRequest, invalidRequest("", `field "`+name+`" is not UTF-8`))
				return
			}
		}

		if err := r.ParseForm(); err != nil {
			writeStatus(w, http.StatusBadRequest, invalidRequest("", err.Error()))
			return
		}
		for name := range r.Form {
			if !rt.acceptsParam(name) {
				writeStatus(w, http.StatusBadRequest, invalidRequest("", `unknown field "`+name+`" in the query`))
				return
			}
		}

		if err := rt.checkBody(r, params); err != nil {
			writeStatus(w, http.StatusBadRequest, invalidRequest("", err.Error()))
			return
		}

		next(w, r, params)
	}
}

// checkBody rejects a body field that conflicts with the URL path. Without this check, grpc-gateway
// would silently use the value from the path.
func (rt route) checkBody(r *http.Request, params map[string]string) error {
	if !rt.hasBody || len(rt.pathFields) == 0 {
		return nil
	}

	var read bytes.Buffer
	body := dynamicpb.NewMessage(rt.input)
	if err := newMarshaler().NewDecoder(io.TeeReader(r.Body, &read)).Decode(body); err != nil {
		return err
	}
	r.Body = io.NopCloser(&read)

	for _, name := range rt.pathFields {
		value := protoreflect.ValueOfMessage(body)
		set := false
		for part := range strings.SplitSeq(name, ".") {
			m := value.Message()
			field := m.Descriptor().Fields().ByName(protoreflect.Name(part))
			value, set = m.Get(field), m.Has(field)
		}
		if set && value.String() != params[name] {
			return fmt.Errorf("field %q differs between the path and the body; omit it from the body", name)
		}
	}

	return nil
}

// acceptsParam reports whether name is a request field that the query string may set.
func (rt route) acceptsParam(name string) bool {
	if rt.hasBody {
		return false
	}

	msg := rt.input
	protoNames := []string{}
	for part := range strings.SplitSeq(name, ".") {
		if msg == nil {
			return false
		}

		f := msg.Fields().ByName(protoreflect.Name(part))
		if f == nil {
			f = msg.Fields().ByJSONName(part)
		}
		if f == nil {
			return false
		}

		msg, protoNames = f.Message(), append(protoNames, string(f.Name()))
	}

	return msg == nil && !slices.Contains(rt.pathFields, strings.Join(protoNames, "."))
}
