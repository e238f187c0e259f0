// Package server serves the client ports of a node: gRPC, HTTP (JSON API, console, probes, metrics
// and profiles) and the Redis protocol. It owns no storage. Package server/node opens the storage
// and passes it to [Server.Attach].
//
// # Requests
//
// A gRPC call passes through these steps:
//
//  1. The caller is authorized from the headers, before the body is read (access.go). Connections
//     that have not presented a key have tight limits (preauth.go).
//  2. The interceptor applies [Limits] and sets a deadline (interceptor.go).
//  3. A handler in internal/api calls the [Backend].
//  4. The interceptor converts an error with internal/rpcerr, and records metrics and audit logs.
//
// JSON calls enter at step 2 through internal/inproc and are authorized there. The role and
// request class of each method are declared in its .proto file (methods.go).
//
// Multiplexed calls share a stream, which is authorized once (multiplex.go), and may move to a connection of
// their own (link.go).
//
// Under overload, graph.Router decides which writes to admit. This package delays the responses to
// rejected writes, which slows down retries. It also reserves capacity for reads, so that queued
// writes cannot lock out point reads (overload.go).
//
// # Startup and shutdown
//
// The ports open before the storage does, so that a node that is replaying its log does not look
// dead. Until Attach, the health service reports NOT_SERVING and calls fail with NOT_READY.
//
// gRPC's graceful stop would wait indefinitely for idle streams. [Server.Stop] therefore cancels
// server streams, and ends client streams after their current message.
package server
