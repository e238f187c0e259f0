// Package protocol defines the JSON messages that the conformance suite exchanges with a driver.
// clients/README.md describes the operations and their fields.
package protocol

import (
	"fmt"
	"time"
)

// Request is one line of a driver's standard input. Vertices have the form "type:id".
type Request struct {
	ID            int64  `json:"id"`
	Op            string `json:"op"`
	Client        string `json:"client"`
	Session       string `json:"session,omitempty"`
	Linearizable  bool   `json:"linearizable,omitempty"`
	TimeoutMillis int64  `json:"timeout_ms,omitempty"`
	MaxWaitMillis int64  `json:"max_wait_ms,omitempty"`
	// MaxStalenessMillis is the client's default in a "connect" request. In other requests, even 0 overrides that.
	MaxStalenessMillis *int64 `json:"max_staleness_ms,omitempty"`

	Addrs  []string `json:"addrs,omitempty"`
	CAFile string   `json:"ca_file,omitempty"`
	APIKey string   `json:"api_key,omitempty"`
	Token  string   `json:"token,omitempty"`

	MaxWaitingCalls int    `json:"max_waiting_calls,omitempty"`
	Traceparent     string `json:"traceparent,omitempty"`
	Method          string `json:"method,omitempty"`

	Src         string     `json:"src,omitempty"`
	Type        string     `json:"type,omitempty"`
	Dst         string     `json:"dst,omitempty"`
	Labels      []string   `json:"labels,omitempty"`
	ReturnCount bool       `json:"return_count,omitempty"`
	Quota       *Quota     `json:"quota,omitempty"`
	Mutations   []Mutation `json:"mutations,omitempty"`
	AsImport    bool       `json:"as_import,omitempty"`
	Update

	Vertex     string   `json:"vertex,omitempty"`
	In         bool     `json:"in,omitempty"`
	PageSize   int      `json:"page_size,omitempty"`
	Viewer     string   `json:"viewer,omitempty"`
	VertexType string   `json:"vertex_type,omitempty"`
	IDs        []string `json:"ids,omitempty"`
	Metric     string   `json:"metric,omitempty"`
	Delta      string   `json:"delta,omitempty"`
	FromOldest bool     `json:"from_oldest,omitempty"`

	Vertices []string  `json:"vertices,omitempty"`
	Since    time.Time `json:"since,omitzero"`
	Until    time.Time `json:"until,omitzero"`

	Time        time.Time `json:"time,omitzero"`
	LastSeconds int64     `json:"last_seconds,omitempty"`
	ByPeriod    bool      `json:"by_period,omitempty"`
	MaxEdges    int       `json:"max_edges,omitempty"`

	// Step is a name such as "DAY".
	Step     string `json:"step,omitempty"`
	TimeZone string `json:"time_zone,omitempty"`
}

// Update holds the fields of an "update" request or mutation.
type Update struct {
	Properties map[string]string `json:"properties,omitempty"`
	// UpdateMask has names such as "TIME".
	UpdateMask []string `json:"update_mask,omitempty"`
}

// Quota is the quota of an "add", "toggle" or "incr" request.
type Quota struct {
	Name          string `json:"name"`
	Limit         int64  `json:"limit"`
	PeriodSeconds int64  `json:"period_seconds"`
}

// QuotaStatus is what a write with a quota reports.
type QuotaStatus struct {
	Remaining int64     `json:"remaining"`
	ResetAt   time.Time `json:"reset_at"`
}

// Mutation is an item of a "mutate" request. Op is "add", "delete" or "update".
type Mutation struct {
	Op   string `json:"op"`
	Type string `json:"type"`
	Src  string `json:"src"`
	Dst  string `json:"dst"`
	// Time is the time of the edge.
	Time time.Time `json:"time,omitzero"`
	Update
}

// Response is one line of a driver's standard output.
type Response struct {
	ID    int64  `json:"id"`
	Error *Error `json:"error,omitempty"`

	Token   string `json:"token,omitempty"`
	Changed bool   `json:"changed,omitempty"`
	// Exists is a bool, or a list of them in the response to "feed".
	Exists  any      `json:"exists,omitempty"`
	Count   string   `json:"count,omitempty"`
	IDs     []string `json:"ids,omitempty"`
	Counts  []string `json:"counts,omitempty"`
	Metrics []string `json:"metrics,omitempty"`
	Results []string `json:"results,omitempty"`
	Edges   []Edge   `json:"edges,omitempty"`
	Value   string   `json:"value,omitempty"`
	Started bool     `json:"started,omitempty"`
	Change  *Change  `json:"change,omitempty"`
	Calls   int64    `json:"calls,omitempty"`

	// ResumeToken is that of the batch that has Change.
	ResumeToken string `json:"resume_token,omitempty"`

	// Failed means that the call has failed for some of its items, and has still reported Results.
	Failed bool `json:"failed,omitempty"`

	Quota *QuotaStatus `json:"quota,omitempty"`
	Dump  string       `json:"dump,omitempty"`

	Range        *PeriodRange `json:"range,omitempty"`
	Periods      []string     `json:"periods,omitempty"`
	LimitReached bool         `json:"limit_reached,omitempty"`
}

// Edge is an edge that an "edges" request reports. Its times are Unix microseconds, and ExpireAt is 0 for never.
type Edge struct {
	Src        string            `json:"src"`
	Type       string            `json:"type"`
	Dst        string            `json:"dst"`
	Time       int64             `json:"time"`
	Labels     []string          `json:"labels,omitempty"`
	Properties map[string]string `json:"properties,omitempty"`
	ExpireAt   int64             `json:"expire_at,omitempty"`
}

// PeriodRange is the range that the sum of a window covers.
type PeriodRange struct {
	Since       time.Time `json:"since"`
	Until       time.Time `json:"until"`
	StepSeconds int64     `json:"step_seconds"`
}

// Change is a change that a "watch" request reports.
type Change struct {
	Kind  string `json:"kind"`
	Cause string `json:"cause"`
	Src   string `json:"src"`
	Dst   string `json:"dst"`
}

// Error describes a failed request. Kind is derived from the type of the client's error.
type Error struct {
	Kind     string            `json:"kind"`
	Reason   string            `json:"reason,omitempty"`
	Message  string            `json:"message"`
	Metadata map[string]string `json:"metadata,omitempty"`
	// Quota is set if Kind is "quota_exceeded".
	Quota *QuotaStatus `json:"quota,omitempty"`
}

func (e *Error) Error() string {
	return fmt.Sprintf("%s (kind %s, reason %q, metadata %v)", e.Message, e.Kind, e.Reason, e.Metadata)
}
