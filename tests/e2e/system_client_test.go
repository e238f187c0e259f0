package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/lianadb/liana/clients/go/client"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// systemClient runs one operation at a time on vertices and counters that no other client uses,
// so its model knows the order of their writes. For competing writes, it starts rivals; see runRivals.
type systemClient struct {
	s     *systemRun
	name  string
	model *systemModel
	rng   *rand.Rand

	token   string       // consistency token of the session
	covered map[any]bool // the edges, lists and counters that the token covers
	recent  []modelEdge  // the edges of the last edge write, which reads prefer
	replays []replay
	writers [4]systemWriter

	writeStarted time.Time // when the last write began its first attempt

	conn        *client.Conn
	connAddrs   []string
	connRetries int

	// inDoubt holds the edges, counters and vertices for which a failed write attempt may still be in transit.
	// They are not written again in this round, because the delayed attempt could undo the newer write.
	inDoubt map[any]bool
}

// nodeCall is one attempt of a request.
type nodeCall func(ctx context.Context, d *daemon) error

func (c *systemClient) logf(format string, args ...any) {
	c.s.logf("  "+c.name+": "+format, args...)
}

// call retries a request on random nodes, using gRPC, JSON or the Go client.
func (c *systemClient) call(do nodeCall) error {
	if c.s.config.divided && c.rng.Intn(2) == 0 { // Only the Go client routes its calls.
		return c.callVia("Go client", do)
	}
	return c.callVia(drawFrom(c.rng, "gRPC", "gRPC", "JSON", "Go client"), do)
}

func (c *systemClient) callVia(protocol string, do nodeCall) error {
	return c.s.retry(c.rng, func(ctx context.Context, d *daemon) error {
		var conn grpc.ClientConnInterface = d.conn
		switch protocol {
		case "JSON":
			conn = jsonConn{d.conn, "http://" + d.info["http"]}
		case "Go client":
			if err := c.connect(); err != nil {
				return err
			}
			conn = c.conn
		}
		conn = writerConn{conn}
		copied := *d
		copied.graph, copied.counters = pb.NewGraphClient(conn), pb.NewCountersClient(conn)
		err := do(ctx, &copied)
		c.logf("  via %s, %s: error %v", d.info["peer"], protocol, err)
		return err
	})
}

// connect gives the Go client the addresses of all nodes, including stopped ones. A node gets
// another port when it restarts.
func (c *systemClient) connect() (err error) {
	var addrs []string
	for _, n := range *c.s.nodes.Load() {
		n.mu.Lock()
		addrs = append(addrs, n.d.info["grpc"])
		n.mu.Unlock()
	}
	if !slices.Equal(addrs, c.connAddrs) {
		c.disconnect()
		c.connAddrs = addrs
		c.conn, err = client.Dial(client.Config{
			Addrs: addrs, APIKey: defaultKey(), Dial: dialNode, OnRetry: func(error) { c.connRetries++ },
		})
	}
	return err
}

func (c *systemClient) disconnect() {
	if c.conn != nil {
		_ = c.conn.Close()
	}
}

// write retries an idempotent write of some edges, counters or vertices. repeated is true if an
// earlier attempt may have been applied, in which case the last one may report no change.
// The do callback must send c.token. If it returns no token, the session ends.
func (c *systemClient) write(
	keys []any, do func(context.Context, *daemon) (token string, err error),
) (repeated bool, err error) {
	if c.token == "" || c.rng.Intn(12) == 0 {
		c.token, c.covered = "", map[any]bool{}
	}
	token, retries := "", c.connRetries
	c.writeStarted = time.Now()
	err = c.call(func(ctx context.Context, d *daemon) (err error) {
		token, err = do(ctx, d)
		inDoubt := isTransient(err) && !nothingChanged(err)
		repeated = repeated || c.connRetries != retries || inDoubt
		return err
	})
	c.token = token
	for _, key := range keys {
		c.covered[key] = true
		if repeated {
			c.inDoubt[key] = true
		}
	}
	return repeated, cmp.Or(err, checkOneOf("the token fits in a cookie", len(token) <= 1000, true))
}

// read retries a read at a random consistency level. The do callback sends it and checks it against the model.
func (c *systemClient) read(what any, do func(context.Context, *daemon, modelView) error) error {
	v := c.view(drawFrom(c.rng, pb.ReadLevel_MINIMIZE_LATENCY, pb.ReadLevel_LINEARIZABLE,
		pb.ReadLevel_AT_LEAST_AS_FRESH, pb.ReadLevel_READ_LEVEL_UNSPECIFIED))
	c.logf("  %v {%v}", what, v.consistency)
	return c.call(func(ctx context.Context, d *daemon) error { return do(ctx, d, v) })
}

func (c *systemClient) view(level pb.ReadLevel) modelView {
	// Tripling the staleness bound allows for a busy machine. TestReadLevels checks the exact bound.
	v := modelView{
		systemModel: c.model, consistency: &pb.Consistency{Level: level}, cutoff: time.Now().Add(-3 * staleness),
	}
	switch {
	case level == pb.ReadLevel_LINEARIZABLE:
		v.cutoff = time.Now()
	case level == pb.ReadLevel_MINIMIZE_LATENCY || c.token == "":
		v.consistency.Level = pb.ReadLevel_MINIMIZE_LATENCY
	default:
		v.consistency.Token, v.covered = c.token, c.covered
	}
	return v
}

func drawFrom[T any](rng *rand.Rand, from ...T) T { return from[rng.Intn(len(from))] }

func shuffledCopy[T any](rng *rand.Rand, s []T) []T {
	s = slices.Clone(s)
	rng.Shuffle(len(s), func(i, j int) { s[i], s[j] = s[j], s[i] })
	return s
}

// drawID returns a random vertex ID. It prefers the first three IDs, so that some edge lists grow long.
func (c *systemClient) drawID(vertexType string) uint64 {
	ids := c.model.ids[vertexType]
	return ids[c.rng.Intn(drawFrom(c.rng, 3, len(ids), len(ids)))]
}

func (c *systemClient) drawEdge(types ...modelEdgeType) modelEdge {
	if len(types) == 0 {
		types = c.model.schema.edgeTypes()
	}
	for {
		t := drawFrom(c.rng, types...)
		if e := t.edge(c.drawID(t.from), c.drawID(t.to)); !t.symmetric || e.src != e.dst {
			return e
		}
	}
}

// drawRecentEdge returns a random edge. It prefers those just written, whose reads are most likely to be stale.
func (c *systemClient) drawRecentEdge() modelEdge {
	if len(c.recent) > 0 && c.rng.Intn(5) > 0 {
		if e := drawFrom(c.rng, c.recent...); slices.Contains(c.model.schema.edgeTypes(), e.kind) {
			return e
		}
	}
	return c.drawEdge()
}

func (c *systemClient) drawList() modelList {
	e := c.drawRecentEdge()
	if c.rng.Intn(2) == 0 {
		e.kind.to = drawFrom(c.rng, "", "", e.kind.to)
		return modelList{kind: e.kind, id: e.src}
	}
	return modelList{kind: e.kind, id: e.dst, in: true}
}

// drawEnds returns the ends of an edge, in either order if it is symmetric.
func (c *systemClient) drawEnds(e modelEdge) (src, dst *pb.Vertex) {
	if c.rng.Intn(2) == 0 && e.kind.symmetric {
		return e.destination().ref(), e.source().ref()
	}
	return e.source().ref(), e.destination().ref()
}

// drawTime returns one of only 20 timestamps, so that many edges have equal timestamps. They are the full
// hours around the start of the rankings' window, and in the past even for a node with a skewed clock.
func (c *systemClient) drawTime() int64 {
	return c.s.started.Truncate(time.Hour).Add(-time.Duration(14+c.rng.Intn(20)) * time.Hour).UnixMicro()
}

func (c *systemClient) drawWindow() *pb.Window {
	if c.rng.Intn(4) > 0 {
		return nil
	}
	a, b := c.drawTime(), c.drawTime()
	return &pb.Window{Since: proto.Int64(min(a, b)), Until: proto.Int64(max(a, b))}
}

// errTransient marks a retryable failure that has no retryable gRPC status.
var errTransient = errors.New("transient failure")

// isTransient reports whether a fault or overload explains err. Any other error fails the test.
func isTransient(err error) bool {
	var netErr net.Error
	if errors.Is(err, errTransient) || errors.As(err, &netErr) || errors.Is(err, io.EOF) ||
		errors.Is(err, io.ErrUnexpectedEOF) {
		return true
	}
	reason, meta := reasonOf(err)
	switch status.Code(err) {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled, codes.Aborted:
		return true
	case codes.Internal, codes.ResourceExhausted:
		if reason == "" { // gRPC reset the stream.
			return true
		}
	}
	return meta["retryable"] == "true" || reason == "OUTCOME_UNKNOWN" || reason == "BACKUP_SNAPSHOT_EXPIRED"
}

// transientIf makes an error transient if it has the given reason.
func transientIf(reason string, err error) error {
	if hasReason(err, reason) {
		return fmt.Errorf("%w: %w", errTransient, err)
	}
	return err
}

func hasReason(err error, want string) bool {
	reason, _ := reasonOf(err)
	return reason == want
}

// receiveAll reads a stream to its end. It takes the results of the call that opens the stream.
func receiveAll[T any](stream grpc.ServerStreamingClient[T], err error) (all []*T, _ error) {
	for err == nil {
		var m *T
		if m, err = stream.Recv(); err == io.EOF {
			return all, nil
		}
		all = append(all, m)
	}
	return nil, err
}

// jsonConn sends unary calls to their JSON routes over HTTP. Streaming calls use the embedded gRPC connection.
type jsonConn struct {
	grpc.ClientConnInterface
	base string
}

func (j jsonConn) Invoke(ctx context.Context, method string, req, resp any, _ ...grpc.CallOption) error {
	desc, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.ReplaceAll(method[1:],
		"/", ".")))
	if err != nil {
		return err
	}
	primary := proto.GetExtension(desc.Options(), annotations.E_Http).(*annotations.HttpRule)
	for _, rule := range append([]*annotations.HttpRule{primary}, primary.GetAdditionalBindings()...) {
		m := rule.ProtoReflect()
		verb := m.WhichOneof(m.Descriptor().Oneofs().ByName("pattern"))
		path, body, query := strings.ReplaceAll(m.Get(verb).String(), "=**", ""), req.(proto.Message), url.Values{}
		flattenFields(body.ProtoReflect(), "", query)
		for field := range query {
			if before, after, ok := strings.Cut(path, "{"+field+"}"); ok {
				path = before + strings.ReplaceAll(url.PathEscape(query.Get(field)), ":", "%3A") + after
				query.Del(field)
			}
		}
		needsBody := rule.GetBody() == "" && query.Has("conditions")
		if strings.Contains(path, "{") || needsBody {
			continue
		}
		if rule.GetBody() == "" {
			path, body = path+"?"+query.Encode(), nil
		}
		deadline, _ := ctx.Deadline()
		client := newHTTPClient()
		client.Timeout = max(time.Until(deadline), 1)
		return jsonAPI{j.base, client}.do(strings.ToUpper(string(verb.Name())), path, body, resp.(proto.Message))
	}
	return fmt.Errorf("no HTTP route of %s matches %v", method, req)
}

// flattenFields adds the fields of a message to a URL query.
func flattenFields(m protoreflect.Message, prefix string, query url.Values) {
	for field, v := range m.Range {
		path := prefix + string(field.Name())
		switch {
		case field.IsMap():
		case field.IsList():
			for i := range v.List().Len() {
				query.Add(path, v.List().Get(i).String())
			}
		case field.Message() != nil:
			flattenFields(v.Message(), path+".", query)
		case field.Enum() != nil:
			query.Add(path, string(field.Enum().Values().ByNumber(v.Enum()).Name()))
		default:
			query.Add(path, v.String())
		}
	}
}

// respCommands sends commands over a new RESP connection and returns their replies.
func respCommands(ctx context.Context, d *daemon, commands ...[]string) (replies []respReply, err error) {
	conn, err := openRESP(d.info["resp"])
	if err != nil {
		return nil, err
	}
	defer conn.net.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.net.Close() })()
	for _, command := range commands {
		reply, err := conn.do(command...)
		switch {
		case err != nil:
			return nil, err
		case reply.kind != '-':
			replies = append(replies, reply)
		case slices.Contains([]string{"TRYAGAIN", "REFUSED", "LOADING", "TIMEOUT", "UNKNOWNOUTCOME"}, reply.prefix()):
			return nil, fmt.Errorf("%w: %v", errTransient, reply)
		default:
			return nil, fmt.Errorf("%v: %v", command, reply)
		}
	}
	return replies, nil
}
