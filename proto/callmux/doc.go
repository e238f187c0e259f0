// Package callmux carries concurrent unary gRPC calls on one bidirectional stream. Calls that are
// ready at the same time share a message, so they also share the cost of headers, goroutines and
// system calls. No call waits for a timer or for another call's handler, unless the calls choose to
// share their work; see [Group].
//
// Multiplexing is only an optimization. Either side may decline a call before it starts, for example
// because no stream is open, a limit is reached or the server is stopping. The caller then makes a
// plain unary call. Connection errors, authentication errors and back pressure therefore come from
// gRPC, as they do without this package.
//
// A [Client] talks to one server. Its first call opens a stream, which later calls share. A stream is
// full with 512 calls in flight. Each call uses the first stream that has room. If there is none, the call
// is declined, and the client opens another stream unless it has four. The server ends a stream after 30 to
// 40 seconds without a new call, and at the age of [ServerConfig.MaxAge].
//
// # Protocol
//
// Each message of liana.v1.Multiplexer/Multiplex is called a frame and holds whole records. A
// record has the following layout. Integers are little-endian, sizes are in bytes, and unused
// fields are zero:
//
//	kind [1] | call ID [4] | timeout [4] | method size [1] | payload size [4] | method | payload
//
// The client sends these kinds, at most 60 KiB per message:
//
//	1 call      Starts a method such as "/liana.v1.Graph/AddEdge". The payload is the request, of at
//	            most 32 KiB. The timeout is in microseconds, or 0 for none. IDs must not be reused.
//	2 cancel    Cancels the context of a call.
//	8 trace     Optionally precedes a call record with the same ID, directly and in the same frame. The
//	            payload is the call's W3C traceparent, of at most 128 bytes.
//
// The server first sends a ready record. It then sends one response, error or declined record for
// each call, in any order. Its last record has the kind end:
//
//	3 ready     The server has accepted the stream. The payload is empty, or a ticket for a link.
//	4 response  The payload is the response.
//	5 error     The payload is a google.rpc.Status.
//	6 declined  The call was not started.
//	7 end       All calls that have no result yet are declined.
//
// If a stream breaks before the end record, the outcome of its remaining calls is unknown. All calls
// share the metadata of the stream, including its credentials. The server breaks a stream if the client
// stops reading for 30 seconds.
//
// Besides its records, a frame from the server can hold an announcement; see [Server.Announce]. A frame with
// an announcement may have no records.
//
// # Links
//
// gRPC passes each message between two goroutines on each side, and copies it. A client can avoid that with a link,
// which is a second connection to the same port, with the same TLS. The stream still authenticates the client, carries
// the announcements and limits the life of the link.
//
// Before its first call, the client connects and sends "LIANA LINK 1\r\n\r\n" and the 16 bytes of the ticket. The
// server repeats that greeting, or closes the connection. If anything fails, as it does behind most proxies, the client
// uses the stream alone. Otherwise it sends all its records on the link, in frames with the usual limit:
//
//	size [4] | records
//
// Once the server has received such a frame, it answers in the same way. Before that, it can only send the end record,
// and does so on the stream. The client closes the link after the end record. If either the stream or the link breaks,
// so does the other.
//
// A link can also die silently, in one direction or in both. The server therefore sends a heartbeat each second: an
// empty message on the stream, and an empty frame on the link. The client answers each with a heartbeat of its own.
// Either side breaks the link if it gets a heartbeat on the stream, and the link has been silent since the previous one
// and stays so for two seconds.
package callmux
