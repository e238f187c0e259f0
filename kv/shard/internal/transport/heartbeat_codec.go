package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/lianadb/liana/kv/wire"
)

// These constants limit one heartbeat message.
const (
	maxHeartbeats  = 1 << 12
	maxFrameBytes  = 1 << 20
	maxStringBytes = 255
)

func writeFrame(w io.Writer, body []byte) error {
	_, err := w.Write(append(binary.BigEndian.AppendUint32(make([]byte, 0, 4+len(body)), uint32(len(body))), body...))
	return err
}

func readFrame(r io.Reader, limit uint32) ([]byte, error) {
	var size uint32
	if err := binary.Read(r, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	if size > limit {
		return nil, fmt.Errorf("peer message of %d bytes exceeds the limit of %d", size, limit)
	}
	b := make([]byte, size)
	_, err := io.ReadFull(r, b)
	return b, err
}

func decodeString(d *wire.Decoder) string {
	b := d.Bytes()
	if len(b) > maxStringBytes {
		d.Failf("heartbeat message has a string longer than %d bytes", maxStringBytes)
	}
	return string(b)
}

func encodeHeartbeats(timestamp uint64, heartbeats []Heartbeat) []byte {
	b := binary.AppendUvarint(nil, timestamp)
	for _, hb := range heartbeats {
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(hb.Shard)), hb.Term)
		b = wire.AppendBytes(wire.AppendBytes(b, hb.Target), hb.Leader)
		b = wire.AppendBool(b, hb.Progress.TermOpen)
		b = binary.AppendUvarint(binary.AppendUvarint(b, hb.Progress.AppliedIndex), hb.Progress.CommitIndex)
		b = binary.AppendUvarint(b, hb.Progress.OldestNeeded)
	}
	return b
}

func decodeHeartbeats(b []byte) (timestamp uint64, heartbeats []Heartbeat, err error) {
	d := wire.Decoder{Rest: b}
	timestamp = d.Uvarint()
	for len(d.Rest) > 0 && len(heartbeats) < maxHeartbeats {
		heartbeats = append(heartbeats, Heartbeat{
			Shard:    d.Uint32(),
			Term:     d.Uvarint(),
			Target:   decodeString(&d),
			Leader:   decodeString(&d),
			Progress: LeaderProgress{d.Bool(), d.Uvarint(), d.Uvarint(), d.Uvarint()},
		})
	}
	return timestamp, heartbeats, d.Finish()
}

func encodeResults(timestamp uint64, results []HeartbeatResult) []byte {
	b := binary.AppendUvarint(nil, timestamp)
	for _, r := range results {
		b = wire.AppendBool(b, r.Err != nil)
		if r.Err != nil {
			text := r.Err.Error()
			b = wire.AppendBytes(b, text[:min(len(text), maxStringBytes)])
			continue
		}
		b = binary.AppendUvarint(binary.AppendUvarint(b, r.Term), r.LastIndex)
		b = wire.AppendBool(wire.AppendBool(b, r.Success), r.Behind)
	}
	return b
}

func decodeResults(b []byte, n int) (timestamp uint64, results []HeartbeatResult, err error) {
	d := wire.Decoder{Rest: b}
	timestamp = d.Uvarint()
	results = make([]HeartbeatResult, n)
	for i := range results {
		if failed := d.Bool(); failed {
			results[i].Err = errors.New(decodeString(&d))
		} else {
			results[i] = HeartbeatResult{Term: d.Uvarint(), LastIndex: d.Uvarint(), Success: d.Bool(), Behind: d.Bool()}
		}
	}
	return timestamp, results, d.Finish()
}
