package backup

import (
	"context"
	"encoding/json"
	"fmt"
	"path"
	"regexp"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/kv/epoch"
	"github.com/lianadb/liana/kv/timeline"
	"github.com/lianadb/liana/kv/wire"
)

const (
	segmentFormat     = datadir.Format // see manifestFormat
	segmentTimeLayout = "2006-01-02T15-04-05.000000Z"
)

// LogPosition is the position up to which the changes of a range of slots have been archived.
type LogPosition struct {
	FirstSlot uint16 `json:"first_slot"`
	LastSlot  uint16 `json:"last_slot"`
	Position  uint64 `json:"position"`
	// History is that of the shard that owns the slots.
	History timeline.History `json:"history,omitempty"`
}

// SegmentInfo is the part of a segment that its name shows:
//
//	changes/CLUSTER/TIME_ID_PARENT[_more][_eEPOCH]
type SegmentInfo struct {
	ClusterID string `json:"cluster_id"`
	// Epoch is the cluster's epoch. All segments of a chain have the same one. The name omits the zero epoch.
	Epoch epoch.Epoch `json:"epoch,omitzero"`
	// ID is the start of the content's SHA-256. Parent is the ID of the previous segment, or "" after a gap.
	ID     string `json:"-"`
	Parent string `json:"parent"`
	// Time is a commit time in microseconds since the Unix epoch. Unless More is set, the chain that ends
	// with this segment has all changes up to Time. It may also have later ones.
	Time int64 `json:"time"`
	More bool  `json:"more"`
}

// A Segment holds the changes of all slots between the positions Start and End.
type Segment struct {
	SegmentInfo
	FeatureLevel uint32        `json:"feature_level"`
	Start        []LogPosition `json:"start"`
	End          []LogPosition `json:"end"`
	Rows         [][]byte      `json:"-"` // change log rows
}

func (s SegmentInfo) name() string {
	name := time.UnixMicro(s.Time).UTC().Format(segmentTimeLayout) + "_" + s.ID + "_" + s.Parent
	if s.More {
		name += "_more"
	}
	if !s.Epoch.IsZero() {
		name += "_e" + s.Epoch.String()
	}
	return path.Join(ChangesDir, s.ClusterID, name)
}

var segmentName = regexp.MustCompile(
	`^` + ChangesDir + `/([\w-]+)/([^_]+)_([0-9a-f]{16})_([0-9a-f]{16})?(_more)?(?:_e([0-9a-f-]+))?$`)

// parseSegmentName reports whether name is exactly where PutSegment stores a segment.
func parseSegmentName(name string) (s SegmentInfo, ok bool) {
	match := segmentName.FindStringSubmatch(name)
	if match == nil {
		return s, false
	}
	t, _ := time.Parse(segmentTimeLayout, match[2]) // After an error, the names differ.
	s = SegmentInfo{ClusterID: match[1], ID: match[3], Parent: match[4], Time: t.UnixMicro(), More: match[5] != ""}
	s.Epoch, _ = epoch.Parse(match[6]) // After an error, the names differ.
	return s, s.name() == name
}

func segmentID(content []byte) string { return DigestOf(content).String()[:16] }

func (s *Segment) encode() ([]byte, error) {
	header, err := json.Marshal(s)
	content := wire.AppendBytes([]byte{segmentFormat}, header)
	for _, row := range s.Rows {
		content = wire.AppendBytes(content, row)
	}
	return content, err
}

func decodeSegment(content []byte) (*Segment, error) {
	d := wire.Decoder{Rest: content}
	s := &Segment{}
	if f := d.Byte(); f != segmentFormat {
		return nil, formatError(f, segmentFormat)
	}
	if err := decodeJSON(d.Bytes(), s); err != nil {
		return nil, err
	}
	for s.ID = segmentID(content); len(d.Rest) > 0 && d.Err == nil; {
		s.Rows = append(s.Rows, d.Bytes())
	}
	return s, d.Err
}

// PutSegment sets s.ID and stores s durably.
func (r *Repository) PutSegment(ctx context.Context, s *Segment) error {
	// A repository stays open for months, so unrelated files may have replaced it. One segment would be enough to
	// make them pass for a repository.
	if err := CheckContents(ctx, r.storage, r.location, Append); err != nil {
		return err
	}

	content, err := s.encode()
	s.ID = segmentID(content)
	if info, ok := parseSegmentName(s.name()); !ok || info != s.SegmentInfo {
		return fmt.Errorf("change archive: the cluster ID %q cannot be part of a file name", s.ClusterID)
	}
	if err == nil {
		err = r.storage.Write(ctx, s.name(), r.codec.encode(content))
	}
	if err != nil {
		return err
	}
	return r.storage.Sync()
}

// ReadSegment returns a segment after verifying its checksum and ID.
func (r *Repository) ReadSegment(ctx context.Context, info SegmentInfo) (s *Segment, err error) {
	content, err := r.storage.Read(ctx, info.name(), maxStored)
	if err == nil {
		content, err = r.codec.decode(content)
	}
	if err == nil {
		s, err = decodeSegment(content)
	}
	if err == nil && s.SegmentInfo != info {
		err = kv.Corruptionf("content does not match its name")
	}
	if err != nil {
		return nil, fmt.Errorf("change archive: segment %s/%s: %w", r.location, info.name(), err)
	}
	return s, nil
}

// ReadSegments calls visit with each segment of a chain, in order.
func (r *Repository) ReadSegments(ctx context.Context, chain Chain, visit func(*Segment) error) error {
	for batch := range slices.Chunk(chain, concurrency) {
		segments, err := r.readConcurrently(ctx, batch, false)
		for i := 0; i < len(batch) && err == nil; i++ {
			if err = ctx.Err(); err == nil {
				err = visit(segments[i])
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// ReadIntactSegments calls visit with each of the segments that is not damaged, and returns the number of the others.
func (r *Repository) ReadIntactSegments(
	ctx context.Context, infos []SegmentInfo, visit func(*Segment) error,
) (damaged int, _ error) {
	for batch := range slices.Chunk(infos, concurrency) {
		segments, err := r.readConcurrently(ctx, batch, true)
		if err != nil {
			return 0, err
		}

		for _, s := range segments {
			if s == nil {
				damaged++
			} else if err := visit(s); err != nil {
				return 0, err
			}
		}
	}
	return damaged, nil
}

// readConcurrently reads a batch of segments. If skipDamaged is set, the result has nil for each one that is damaged.
func (r *Repository) readConcurrently(ctx context.Context, batch Chain, skipDamaged bool) ([]*Segment, error) {
	segments := make([]*Segment, len(batch))
	var reads errgroup.Group
	for i := range batch {
		reads.Go(func() (err error) {
			if segments[i], err = r.ReadSegment(ctx, batch[i]); skipDamaged && IsDamage(err) {
				return nil
			}
			return err
		})
	}

	if err := reads.Wait(); err != nil {
		return nil, err
	}
	return segments, ctx.Err()
}
