package web

import (
	"context"
	"errors"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// These are the ErrorInfo values of errors that the gateway itself returns. docs/api.md explains
// them.
const (
	errorDomain = "liana.dev"

	reasonInvalid  = "INVALID_FIELD" // also returned by the RPC handlers
	reasonNoRoute  = "ROUTE_NOT_FOUND"
	reasonHost     = "HOST_NOT_ALLOWED"
	reasonOrigin   = "ORIGIN_NOT_ALLOWED"
	reasonBody     = "INVALID_BODY"
	reasonTooLarge = "BODY_TOO_LARGE"
	reasonSlowBody = "BODY_TIMEOUT"
)

// Reasons returns the error reasons that occur only over HTTP.
func Reasons() []string {
	return []string{reasonNoRoute, reasonHost, reasonOrigin, reasonBody, reasonTooLarge, reasonSlowBody}
}

// requestError rejects an HTTP request before it becomes an RPC.
type requestError struct {
	httpStatus int
	code       codes.Code
	reason     string
	message    string
}

func (e *requestError) Error() string { return e.message }

// writeError responds with err, which is a *requestError or a gRPC status error.
func writeError(w http.ResponseWriter, err error) {
	var e *requestError
	if !errors.As(err, &e) {
		st := status.Convert(err)
		writeStatus(w, runtime.HTTPStatusFromCode(st.Code()), st)
		return
	}
	writeStatus(w, e.httpStatus, newStatus(e.code, e.message, e.reason, "", ""))
}

// newStatus returns a status with an ErrorInfo detail. The field and limit arguments may be empty.
func newStatus(code codes.Code, message, reason, field, limit string) *status.Status {
	info := &errdetails.ErrorInfo{Domain: errorDomain, Reason: reason, Metadata: map[string]string{"retryable": "false"}}
	if field != "" {
		info.Metadata["field"] = field
	}
	if limit != "" {
		info.Metadata["limit"] = limit
	}
	st := status.New(code, strings.ToValidUTF8(message, "?"))
	full, err := st.WithDetails(info)
	if err != nil { // the field name is not valid UTF-8
		return st
	}
	return full
}

// handleRPCError writes the HTTP response for a failed RPC or a request that could not be decoded.
func handleRPCError(_ context.Context, _ *runtime.ServeMux, _ runtime.Marshaler, w http.ResponseWriter, _ *http.Request, err error) {
	st := status.Convert(err)
	var malformed *runtime.HTTPStatusError
	if errors.As(err, &malformed) {
		st = status.New(codes.InvalidArgument, malformed.Error())
	}
	if len(st.Details()) == 0 && st.Code() == codes.InvalidArgument {
		st = invalidRequest(st.Message())
	}
	writeStatus(w, runtime.HTTPStatusFromCode(st.Code()), st)
}

// fieldInError extracts the field name from an error of grpc-gateway or protojson. Neither returns
// structured errors.
var fieldInError = regexp.MustCompile(`(?:field "|list "|parameter: |\bfield )([A-Za-z_][A-Za-z0-9_.]*)`)

// invalidRequest returns the status for a path, query or body that cannot be decoded.
func invalidRequest(message string) *status.Status {
	message = strings.ReplaceAll(message, "\u00a0", " ") // protojson randomly uses non-breaking spaces
	message = strings.TrimPrefix(message, "proto: ")
	field := ""
	if m := fieldInError.FindStringSubmatch(message); m != nil {
		field = m[1]
	}
	limit := ""
	if strings.Contains(message, "enum field") || strings.Contains(message, "is not a valid value") {
		limit = enumValues(field)
	}
	if limit != "" {
		message += " (allowed: " + limit + ")"
	}
	return newStatus(codes.InvalidArgument, message, reasonInvalid, field, limit)
}

// enumValues lists the values of the first enum field with the given name. It returns "" if there
// is no such field.
func enumValues(field string) string {
	name := protoreflect.Name(field[strings.LastIndexByte(field, '.')+1:])
	for _, file := range append(serviceFiles(), pb.File_liana_v1_types_proto) {
		for i := range file.Messages().Len() {
			f := file.Messages().Get(i).Fields().ByName(name)
			if f == nil || f.Enum() == nil {
				continue
			}
			var names []string
			for j := range f.Enum().Values().Len() {
				if v := f.Enum().Values().Get(j); v.Number() != 0 { // 0 is UNSPECIFIED
					names = append(names, string(v.Name()))
				}
			}
			return strings.Join(names, ", ")
		}
	}
	return ""
}

// handleRoutingError responds to an unknown path or method.
func handleRoutingError(_ context.Context, _ *runtime.ServeMux, _ runtime.Marshaler, w http.ResponseWriter, _ *http.Request, code int) {
	e := &requestError{httpStatus: code, code: codes.NotFound, reason: reasonNoRoute, message: "unknown API path; see /docs for the list of routes"}
	if code == http.StatusMethodNotAllowed {
		e.code, e.message = codes.Unimplemented, "method not allowed for this path; see /docs for the list of routes"
	}
	writeError(w, e)
}

// writeStatus responds with st encoded as a google.rpc.Status.
func writeStatus(w http.ResponseWriter, code int, st *status.Status) {
	b, err := newMarshaler().Marshal(st.Proto())
	if err != nil { // a detail has an unregistered message type
		b, code = []byte(`{"code":13,"message":"internal error"}`+"\n"), http.StatusInternalServerError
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
