package target

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/lianabench/internal/measure"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// FeedLoad is a load of feed pages. Each page has a random viewer from 1 to Users, and
// workload.PageSize random notes from 1 to Notes.
type FeedLoad struct {
	Callers, Users, Notes int
	Stubs                 bool // use the plain generated stub instead of the client
}

// Driver is a program that calls a server through a client library. It speaks the protocol of the
// drivers in cmd/conformance. It is not safe for concurrent use.
type Driver struct {
	server    Server
	load      FeedLoad
	addrs     []string
	proc      *process
	requests  io.WriteCloser
	responses *json.Decoder
	lastID    int
	client    string // name of the open client in the driver, or empty
}

// driverResponse has the fields of all responses that the benchmark uses.
type driverResponse struct {
	ID              int
	Error           *struct{ Message string }
	Calls           int64
	Millis          float64
	Counts, Metrics []json.Number
	Exists          []bool
}

// driverTimeout limits the time that a driver may need in addition to the duration of its load.
const driverTimeout = time.Minute

// StartDriver runs a command and connects it to s, which must be a Liana node, a Liana cluster or
// PostgreSQL. The caller must call Close.
func StartDriver(ctx context.Context, s Server, command []string, load FeedLoad) (*Driver, error) {
	cmd := exec.Command(command[0], command[1:]...)
	requests, errIn := cmd.StdinPipe()
	responses, errOut := cmd.StdoutPipe()
	if err := errors.Join(errIn, errOut); err != nil {
		return nil, err
	}

	proc, err := startCommand(cmd, nil, nil)
	if err != nil {
		return nil, err
	}

	d := &Driver{server: s, load: load, proc: proc, requests: requests, responses: json.NewDecoder(responses)}
	switch s := s.(type) {
	case *lianaServer:
		d.addrs = strings.Split(s.addr, ",")
	case *Cluster:
		d.addrs = strings.Split(s.addr, ",")
	case *postgresServer:
		d.addrs = []string{fmt.Sprintf("jdbc:postgresql://127.0.0.1:%d/postgres?user=bench&sslmode=disable", s.port)}
	}

	if err := d.Connect(ctx, 8); err != nil {
		d.Close()
		return nil, err
	}
	return d, nil
}

// Connect replaces the driver's client. Only PostgreSQL uses poolSize, the number of connections.
func (d *Driver) Connect(ctx context.Context, poolSize int) error {
	if d.client != "" {
		if _, err := d.call(ctx, "close", 0, nil); err != nil {
			return err
		}
	}
	d.client = "client" + strconv.Itoa(d.lastID)
	fields := map[string]any{"addrs": d.addrs}
	if p, ok := d.server.(*postgresServer); ok {
		fields["pool"], fields["query"], p.jdbcPool = poolSize, sqlFeed, poolSize
	} else {
		fields["max_waiting_calls"] = 10_000 // A stall must show in the latency instead of ending the run.
	}
	_, err := d.call(ctx, "connect", 0, fields)
	return err
}

// Run applies the driver's load for the given time. Any failed call is an error.
func (d *Driver) Run(ctx context.Context, duration time.Duration) (*measure.Result, error) {
	r, err := d.call(ctx, "bench", duration, map[string]any{
		"addrs":   d.addrs,
		"stubs":   d.load.Stubs,
		"callers": d.load.Callers,
		"millis":  duration.Milliseconds(),
		"users":   d.load.Users,
		"notes":   d.load.Notes,
		"page":    workload.PageSize,
	})
	if err != nil {
		return nil, err
	}
	if r.Calls <= 0 || r.Millis <= 0 {
		return nil, fmt.Errorf("the driver reported %d calls in %g ms; use longer rounds", r.Calls, r.Millis)
	}
	elapsed := time.Duration(r.Millis * float64(time.Millisecond))
	return &measure.Result{Elapsed: elapsed, Calls: r.Calls, Units: r.Calls, Issued: r.Calls}, nil
}

// Feed returns what viewer sees of the notes, without their favorites.
func (d *Driver) Feed(ctx context.Context, viewer uint64, notes []uint64) ([]workload.Note, error) {
	var ids []string
	for _, id := range notes {
		ids = append(ids, strconv.FormatUint(id, 10))
	}

	r, err := d.call(ctx, "feed", 0, map[string]any{
		"viewer":      fmt.Sprintf("%s:%d", userType, viewer),
		"vertex_type": noteType,
		"ids":         ids,
		"type":        likeType,
		"metric":      viewsMetric,
		"timeout_ms":  driverTimeout.Milliseconds(),
	})
	if err != nil {
		return nil, err
	}
	if n := len(notes); len(r.Counts) != n || len(r.Metrics) != n || len(r.Exists) != n {
		return nil, fmt.Errorf("the driver returned %+v for %d notes", r, n)
	}

	page := make([]workload.Note, len(notes))
	for i := range page {
		likes, errLikes := r.Counts[i].Int64()
		views, errViews := r.Metrics[i].Int64()
		page[i] = workload.Note{Likes: likes, Views: views, Liked: r.Exists[i]}
		err = errors.Join(err, errLikes, errViews)
	}
	return page, err
}

// call sends one request that takes about the given time. If no response arrives, it kills the driver.
func (d *Driver) call(
	ctx context.Context, op string, duration time.Duration, fields map[string]any,
) (r driverResponse, err error) {
	ctx, cancel := context.WithTimeout(ctx, duration+driverTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, d.proc.kill)()

	d.lastID++
	request := map[string]any{"id": d.lastID, "op": op, "client": d.client}
	maps.Copy(request, fields)

	if err = json.NewEncoder(d.requests).Encode(request); err == nil {
		err = d.responses.Decode(&r)
	}
	switch {
	case err != nil:
		d.proc.kill() // This also waits for the rest of its output.
		return r, fmt.Errorf("%s: no response from the driver: %w: %s", op, errors.Join(ctx.Err(), err), d.proc.out)
	case r.Error != nil:
		return r, fmt.Errorf("%s: %s", op, r.Error.Message)
	case r.ID != d.lastID:
		return r, fmt.Errorf("%s: the driver responded to request %d, want %d", op, r.ID, d.lastID)
	}
	return r, nil
}

// PID returns the ID of the driver's process.
func (d *Driver) PID() int { return d.proc.pid() }

// Close kills the driver.
func (d *Driver) Close() { d.proc.kill() }
