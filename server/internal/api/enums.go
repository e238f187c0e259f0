package api

import (
	"math"

	"github.com/lianadb/liana/graph"
	pb "github.com/lianadb/liana/proto/liana/v1"
)

// The decode functions in this file reject unknown enum values. Such a value comes from a newer
// client and requests behavior that this server does not implement.

func decodeWait(w pb.Wait) (graph.Wait, error) {
	switch w {
	case pb.Wait_WAIT_UNSPECIFIED, pb.Wait_BOTH:
		return graph.WaitBoth, nil
	case pb.Wait_FORWARD:
		return graph.WaitForward, nil
	}
	return 0, graph.Invalidf("wait", "BOTH, FORWARD", "unknown enum value %d", w)
}

func decodeDirection(field string, d pb.Direction) (graph.Direction, error) {
	switch d {
	case pb.Direction_DIRECTION_UNSPECIFIED, pb.Direction_OUT:
		return graph.Out, nil
	case pb.Direction_IN:
		return graph.In, nil
	}
	return 0, graph.Invalidf(field, "OUT, IN", "unknown enum value %d", d)
}

func decodeOrder(o pb.Order) (graph.Order, error) {
	switch o {
	case pb.Order_ORDER_UNSPECIFIED, pb.Order_NEWEST_FIRST:
		return graph.NewestFirst, nil
	case pb.Order_OLDEST_FIRST:
		return graph.OldestFirst, nil
	case pb.Order_ID_ASCENDING:
		return graph.IDAscending, nil
	case pb.Order_ID_DESCENDING:
		return graph.IDDescending, nil
	}
	return 0, graph.Invalidf("order", "NEWEST_FIRST, OLDEST_FIRST, ID_ASCENDING, ID_DESCENDING",
		"unknown enum value %d", o)
}

func decodeOp(field string, op pb.MutationOp) (graph.Op, error) {
	switch op {
	case pb.MutationOp_ADD:
		return graph.OpAdd, nil
	case pb.MutationOp_DELETE:
		return graph.OpDelete, nil
	case pb.MutationOp_UPDATE:
		return graph.OpUpdate, nil
	case pb.MutationOp_UPSERT:
		return graph.OpUpsert, nil
	}
	return 0, graph.Invalidf(field, "ADD, DELETE, UPDATE, UPSERT", "missing or unknown enum value %d", op)
}

// decodeKeptFields returns the fields that an update keeps, which are those that its mask does not name. As in
// https://google.aip.dev/134, an empty mask stands for the fields that edge populates.
func decodeKeptFields(op graph.Op, mask []pb.EdgeField, edge edgeValues) (graph.EdgeFields, error) {
	if op != graph.OpUpdate && len(mask) == 0 {
		return 0, nil
	}
	if op != graph.OpUpdate {
		return 0, graph.Invalidf("update_mask", "only with UPDATE",
			"only an update can change some fields of an edge; use UPDATE or omit the mask")
	}

	if len(mask) == 0 {
		mask = populatedFields(edge)
	}
	if len(mask) == 0 {
		return 0, graph.Invalidf("update_mask", "at least one field if the edge populates none",
			"the update names no field; set a time, properties, labels or expire_at, "+
				"or name the fields to reset in the mask")
	}

	keep := graph.AllEdgeFields
	for i, field := range mask {
		switch field {
		case pb.EdgeField_TIME:
			keep &^= graph.FieldTime
		case pb.EdgeField_PROPERTIES:
			keep &^= graph.FieldProperties
		case pb.EdgeField_LABELS:
			keep &^= graph.FieldLabels
		case pb.EdgeField_EXPIRE_AT:
			keep &^= graph.FieldExpiry
		case pb.EdgeField_ALL_FIELDS:
			keep = 0
		default:
			return 0, graph.Invalidf(elementPath("update_mask", i), "TIME, PROPERTIES, LABELS, EXPIRE_AT, ALL_FIELDS",
				"missing or unknown enum value %d", field)
		}
	}
	return keep, nil
}

func decodeConsistency(issuer graph.Issuer, c *pb.Consistency) (graph.ReadOptions, error) {
	token, err := issuer.Parse(c.GetToken())
	opts := graph.ReadOptions{Token: token}
	if err != nil {
		return opts, graph.PrefixField("consistency", err)
	}

	switch c.GetLevel() {
	case pb.ReadLevel_READ_LEVEL_UNSPECIFIED, pb.ReadLevel_MINIMIZE_LATENCY:
	case pb.ReadLevel_AT_LEAST_AS_FRESH:
		if c.GetToken() == "" {
			return opts, graph.Invalidf("consistency.token", "a token from an earlier response",
				"is required for AT_LEAST_AS_FRESH")
		}
	case pb.ReadLevel_LINEARIZABLE:
		opts.Level = graph.Linearizable
	default:
		return opts, graph.Invalidf("consistency.level", "MINIMIZE_LATENCY, AT_LEAST_AS_FRESH, LINEARIZABLE",
			"unknown enum value %d", c.GetLevel())
	}

	const field = "consistency.max_staleness_ms"
	opts.MaxStaleness, err = graph.ParseMaxStaleness(field, int64(c.GetMaxStalenessMs()))
	if opts.MaxStaleness > 0 && opts.Level == graph.Linearizable {
		return opts, graph.Invalidf(field, "0 with LINEARIZABLE", "a linearizable read cannot return older data")
	}
	return opts, err
}

func decodeWindow(w *pb.Window) (graph.Window, error) {
	out := graph.AllTime()
	if w == nil {
		return out, nil
	}
	// The extreme values are a common way to say "unbounded", and cannot be a mistaken unit.
	if w.Since != nil && *w.Since != math.MinInt64 {
		if err := graph.ValidateTimeUnit("window.since", *w.Since, w.Allow1970); err != nil {
			return out, err
		}
		out.Since = *w.Since
	}
	if w.Until != nil && *w.Until != math.MaxInt64 {
		if err := graph.ValidateTimeUnit("window.until", *w.Until, w.Allow1970); err != nil {
			return out, err
		}
		out.Until = *w.Until
	}
	return out, nil
}

func encodeOutcome(o graph.Outcome) pb.Outcome {
	switch o {
	case graph.Changed:
		return pb.Outcome_CHANGED
	case graph.Unchanged, graph.Missing:
		return pb.Outcome_UNCHANGED
	case graph.InversePending:
		return pb.Outcome_INVERSE_PENDING
	case graph.Unknown:
		return pb.Outcome_OUTCOME_UNKNOWN
	}
	return pb.Outcome_FAILED
}
