package web

import (
	"context"
	"errors"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/server/internal/rpcerr"
)

// httpStatuses lists the errors whose HTTP status does not follow from their gRPC code.
var httpStatuses = map[error]int{
	rpcerr.ErrMethod:       http.StatusMethodNotAllowed,
	rpcerr.ErrHost:         http.StatusMisdirectedRequest,
	rpcerr.ErrContentType:  http.StatusUnsupportedMediaType,
	rpcerr.ErrBodyTooLarge: http.StatusRequestEntityTooLarge,
	rpcerr.ErrSlowBody:     http.StatusRequestTimeout,
}

// HTTPStatus returns the HTTP status for an error of the table in package rpcerr.
func HTTPStatus(err error) int {
	for target, code := range httpStatuses { // any order: at most one matches
		if errors.Is(err, target) {
			return code
		}
	}
	return runtime.HTTPStatusFromCode(rpcerr.Classify(err).Code)
}

// writeError rejects a request before it becomes an RPC.
func writeError(w http.ResponseWriter, err error) {
	writeStatus(w, HTTPStatus(err), status.Convert(rpcerr.Classify(err).Status()))
}

// handleRPCError writes the HTTP response for a failed RPC or a request that could not be decoded.
func handleRPCError(
	ctx context.Context, _ *runtime.ServeMux, _ runtime.Marshaler, w http.ResponseWriter, _ *http.Request, err error,
) {
	st := status.Convert(err)
	_, malformed := errors.AsType[*runtime.HTTPStatusError](err)
	rejectedByAdapter := len(st.Details()) == 0 && st.Code() == codes.InvalidArgument
	if malformed || rejectedByAdapter {
		method, _ := runtime.RPCMethod(ctx)
		st = invalidRequest(method, st.Message())
	}
	writeStatus(w, runtime.HTTPStatusFromCode(st.Code()), st)
}

// fieldInError extracts the field name from an error of grpc-gateway or protojson. Neither returns
// structured errors.
var fieldInError = regexp.MustCompile(`(?:field "|list "|parameter: |\bfield )([A-Za-z_][A-Za-z0-9_.]*)`)

// invalidRequest returns the status for a path, query or body that cannot be decoded.
func invalidRequest(method, message string) *status.Status {
	message = strings.ReplaceAll(message, "\u00a0", " ") // protojson randomly uses non-breaking spaces
	message = strings.TrimPrefix(message, "proto: ")

	field := ""
	if m := fieldInError.FindStringSubmatch(message); m != nil {
		field = m[1]
	}
	limit := ""
	if strings.Contains(message, "enum field") || strings.Contains(message, "is not a valid value") {
		limit = enumValues(method, field)
	}

	if strings.HasSuffix(message, "unexpected token [") {
		message += "; the field at this column does not take an array"
	}
	if limit != "" {
		message += " (allowed: " + limit + ")"
	}

	e := rpcerr.Classify(&graph.InvalidError{Field: field, Limit: limit})
	e.Message = strings.ToValidUTF8(message, "?") // The message already names the field.
	return status.Convert(e.Status())
}

// enumValues lists the values of the outermost enum field with the given name in the request of a method,
// such as "/liana.v1.Graph/AddEdge". It returns "" if there is no such field.
func enumValues(method, field string) string {
	method = strings.ReplaceAll(strings.TrimPrefix(method, "/"), "/", ".")
	d, _ := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(method))
	rpc, ok := d.(protoreflect.MethodDescriptor)
	if !ok {
		return ""
	}

	name := field[strings.LastIndexByte(field, '.')+1:]
	messages := []protoreflect.MessageDescriptor{rpc.Input()}
	for next := 0; next < len(messages); next++ {
		for i := range messages[next].Fields().Len() {
			f := messages[next].Fields().Get(i)
			if f.Message() != nil && !slices.Contains(messages, f.Message()) {
				messages = append(messages, f.Message())
			}

			named := name == string(f.Name()) || name == f.JSONName()
			if f.Enum() == nil || !named {
				continue
			}

			var names []string
			for j := 1; j < f.Enum().Values().Len(); j++ { // The first value is UNSPECIFIED.
				names = append(names, string(f.Enum().Values().Get(j).Name()))
			}
			return strings.Join(names, ", ")
		}
	}

	return ""
}

// handleRoutingError responds to an unknown path or method.
func handleRoutingError(
	_ context.Context, _ *runtime.ServeMux, _ runtime.Marshaler, w http.ResponseWriter, _ *http.Request, code int,
) {
	err := rpcerr.ErrNoRoute
	if code == http.StatusMethodNotAllowed {
		err = rpcerr.ErrMethod
	}
	writeStatus(w, code, status.Convert(rpcerr.Classify(err).Status()))
}

// writeStatus responds with st encoded as a google.rpc.Status.
func writeStatus(w http.ResponseWriter, code int, st *status.Status) {
	b, err := newMarshaler().Marshal(st.Proto())
	if err != nil { // a detail has an unregistered message type
		b = []byte(`{"code":13,"message":"internal error"}` + "\n")
		code = http.StatusInternalServerError
	}
	h := w.Header()
	h.Del("Trailer")
	h.Del("Transfer-Encoding")
	h.Set("Content-Type", "application/json")
	if d := retryAfter(st); d > 0 {
		h.Set("Retry-After", strconv.FormatInt(int64((d+time.Second-1)/time.Second), 10))
	}
	w.WriteHeader(code)
	_, _ = w.Write(b) // fails only if the client has disconnected
}

// retryAfter returns the delay in the status's RetryInfo, or 0 if it has none.
func retryAfter(st *status.Status) time.Duration {
	for _, d := range st.Details() {
		if retry, ok := d.(*errdetails.RetryInfo); ok {
			return retry.GetRetryDelay().AsDuration()
		}
	}
	return 0
}
