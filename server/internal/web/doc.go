// Package web serves the gRPC API as JSON over HTTP. It also serves the OpenAPI document at
// /openapi.json, which proto/protoc-gen-openapi generates, and Swagger UI at /docs.
//
// A request passes the host and origin checks, is authenticated, and has its body read. Generated
// grpc-gateway code then builds the request message and invokes Config.Conn, so HTTP and gRPC share
// one set of limits, metrics and errors. The generated code is kept here so that Go clients of
// proto/liana/v1 do not depend on grpc-gateway.
//
// # Encoding
//
// Messages are proto3 JSON with the field names of the .proto files. Unknown fields, unknown query
// parameters, trailing data and missing bodies are errors. An error is a google.rpc.Status. A
// stream has one {"result": ...} object per line and may end with an {"error": ...} line.
//
// # Browser security
//
// Any page open in a user's browser can reach a server on a loopback address. Such a request has
// full access if the cluster has no API keys, and the browser may add a cached Basic password.
// Therefore:
//
//   - Bodies must be application/json, which needs a CORS preflight. Method overrides are disabled.
//   - Cross-site requests are rejected unless their origin is configured, and
//     Access-Control-Allow-Credentials is never sent.
//   - Unknown host names are rejected to prevent DNS rebinding.
//   - RPCs that reconfigure the cluster have no HTTP route.
package web
