package store

import (
	"testing"
	"time"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
)

// heldLog is a change log with the default limits, which receives 10,000 likes in each second.
type heldLog struct {
	codec.LogRetention
	position graph.Position
	now      int64
}

const (
	changesPerSecond = 20_000
	bytesPerSecond   = 400_000
)

func newHeldLog() *heldLog {
	return &heldLog{LogRetention: codec.LogRetention{
		Bounds: graph.Retention{Entries: 1 << 20, Bytes: 256 << 20, Age: 7 * 24 * time.Hour},
		Marks:  []codec.LogMark{{}},
	}}
}

func (l *heldLog) size() uint64          { return l.Written - l.Marks[0].Written }
func (l *heldLog) floor() graph.Position { return l.Marks[0].Position }

func (l *heldLog) writeForASecond(readers LogReaders) {
	l.Hold = readers.hold(&l.LogRetention)
	l.position += changesPerSecond
	l.Written += bytesPerSecond
	l.now += 1e6
	l.Advance(l.position, l.now)
}

func TestLogWaitsForItsSlowestReader(t *testing.T) {
	const second = 100
	const position = second * changesPerSecond
	for name, readers := range map[string]LogReaders{
		"archive":      {ArchiveTime: second * 1e6},
		"sink":         {HasSink: true, SinkPosition: position},
		"slow archive": {ArchiveTime: second * 1e6, HasSink: true, SinkPosition: 5 * position},
		"slow sink":    {ArchiveTime: 5 * second * 1e6, HasSink: true, SinkPosition: position},
	} {
		readers.MaxBytes, readers.SpareBytes = 16<<30, 1<<40
		log := newHeldLog()
		for i := range 10_000 {
			if i == 5000 {
				readers.SinkPosition = 0 // The leader has changed.
			}
			log.writeForASecond(readers)
		}
		if log.floor() > position || log.floor() < position*9/10 || len(log.Marks) > 500 {
			t.Errorf("%s: got floor %d and %d marks, want nearly %d and few marks",
				name, log.floor(), len(log.Marks), position)
		}
		for range 100 {
			readers.ArchiveTime, readers.SinkPosition = log.now, log.position
			log.writeForASecond(readers)
		}
		if got := log.position - log.floor(); got > 5<<20 {
			t.Errorf("%s: the log has %d changes after its readers caught up", name, got)
		}
	}
}

// The data grows twice as fast as the log, until it has taken all the spare space.
func TestUnreadChangesGiveWayToDataAfterAWarning(t *testing.T) {
	const space = 4 << 30
	log := newHeldLog()
	var warnedAt, lostAt int64
	for data := uint64(0); data < space; data += 2 * bytesPerSecond {
		spare := space - min(space, data+log.size())
		log.writeForASecond(LogReaders{ArchiveTime: 1, MaxBytes: 16 << 30, SpareBytes: spare})
		if warnedAt == 0 && log.HoldUsage(log.position, log.now) >= 0.5 {
			warnedAt = log.now
		}
		if lostAt == 0 && log.floor() > 0 {
			lostAt = log.now
		}
		if limit := max(space-data, 64<<20); log.size() > limit {
			t.Fatalf("the log has %d bytes, want at most %d", log.size(), limit)
		}
	}
	if warnedAt == 0 || warnedAt > lostAt*3/4 {
		t.Errorf("the warning came at %d and the first loss at %d, want an earlier warning", warnedAt, lostAt)
	}
}

func TestAgeLimitAppliesToUnreadChanges(t *testing.T) {
	log := newHeldLog()
	log.writeForASecond(LogReaders{ArchiveTime: 1, MaxBytes: 1 << 30, SpareBytes: 1 << 40})
	age := log.Bounds.Age.Microseconds()
	if got := log.HoldUsage(log.position, log.now+age/2); got != 0.5 {
		t.Errorf("the usage after half of the age limit is %v, want 0.5", got)
	}
	log.Advance(log.position, log.now+age)
	if log.floor() != log.position {
		t.Errorf("the floor is %d, want %d", log.floor(), log.position)
	}
}
