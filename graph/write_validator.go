package graph

// FutureTimesLevel is the feature level from which a shard, and not the validation, rejects an item of a batch whose
// time is too far in the future. Only the shard can fail that item alone even if the nodes' clocks differ, and can give
// a retry the same answer after the time has become valid.
const FutureTimesLevel = 2

// A WriteValidator checks writes against one schema and one reading of the clock.
type WriteValidator struct {
	schema *Schema
	now    int64
	level  uint32
}

// NewWriteValidator returns a validator for the writes of one request. It fails as CheckClock does.
func (md *Metadata) NewWriteValidator(s *Schema) (WriteValidator, error) {
	if err := md.CheckClock(); err != nil {
		return WriteValidator{}, err
	}
	return WriteValidator{schema: s, now: md.NowMicros(), level: md.FeatureLevel()}, nil
}

// ValidateMutation is like Metadata.NormalizeMutations for a copy of one mutation. An error names the field relative
// to m.
func (v WriteValidator) ValidateMutation(m Mutation) error {
	return v.normalizeMutation(relativeField, &m)
}

// ValidateEdit is like Metadata.ValidateEdits for one edit. An error names the field relative to e.
func (v WriteValidator) ValidateEdit(e *CounterEdit) error { return v.validateEdit(relativeField, e) }

func relativeField(name string) string { return name }

// validateEventTime is like validateTime, but leaves a future time in a batch to the shard; see FutureTimesLevel.
func (v WriteValidator) validateEventTime(field string, t int64, single bool) error {
	if t >= 0 && !single && v.level >= FutureTimesLevel {
		return nil
	}
	return validateTime(field, t, v.now)
}
