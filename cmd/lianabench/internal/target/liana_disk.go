package target

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"syscall"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/datadir"
	"github.com/lianadb/liana/kv/pebblekv"
)

// These key prefixes are used to break down disk usage by kind of data. They must match
// graph/internal/codec.
const (
	localRows = 0xFFF0 // start of the shard-local keys; user data sorts before it
	changeLog = 'c'
)

// DiskPart is one component of disk usage.
type DiskPart struct {
	Name  string
	Bytes uint64
	// Excluded is true if this component is left out of the reported bytes per like, because its size
	// is capped by configuration.
	Excluded bool
}

// DiskMeter is implemented by a single Liana node.
type DiskMeter interface {
	// StopAndMeasureDisk stops the server, so that data buffered in memory is counted too. It returns
	// the number of bytes that the server wrote to the device since it started, and its disk usage
	// after compaction.
	StopAndMeasureDisk() (written uint64, parts []DiskPart, err error)
}

// StopAndMeasureDisk implements DiskMeter.
func (s *lianaServer) StopAndMeasureDisk() (written uint64, parts []DiskPart, err error) {
	if s.proc == nil {
		return 0, nil, errors.New("cannot measure the disk usage of an external server")
	}
	if err := s.Stop(); err != nil {
		return 0, nil, err
	}
	const blockBytes = 512
	parts, err = s.measureDisk()
	return uint64(s.proc.cmd.ProcessState.SysUsage().(*syscall.Rusage).Oublock) * blockBytes, parts, err
}

func (s *lianaServer) measureDisk() (parts []DiskPart, err error) {
	dir, err := datadir.Open(s.dataDir(), datadir.Options{})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, dir.Close()) }()
	parts, err = stateParts(dir.StatePath(), dir.Identity().Shards)
	if err != nil {
		return nil, err
	}
	log, err := DirBytes(dir.LogPath())
	if err != nil {
		return nil, err
	}
	return append(parts, DiskPart{Name: "Raft log", Bytes: log, Excluded: true}), nil
}

// stateParts compacts the Pebble store at path and returns its disk usage by kind of data.
func stateParts(path string, shards int) (parts []DiskPart, err error) {
	store, err := pebblekv.Open(path, pebblekv.Options{Merger: graph.Merger()})
	if err != nil {
		return nil, err
	}

	tables := uint64(0)
	defer func() {
		err = errors.Join(err, store.Close())
		if err != nil {
			return
		}

		var files uint64
		files, err = DirBytes(path)
		// Recycled WAL files and metadata do not grow with the data.
		parts = append(parts, DiskPart{Name: "other Pebble files", Bytes: files - min(tables, files), Excluded: true})
	}()

	if err := errors.Join(store.Flush(), store.Compact(kv.Span{})); err != nil {
		return nil, err
	}

	local := binary.BigEndian.AppendUint16(nil, localRows)
	changes := uint64(0)
	for shard := range shards {
		prefix := append(binary.BigEndian.AppendUint32(local, uint32(shard)), changeLog)
		n, err := store.EstimateDiskUsage(kv.PrefixSpan(prefix))
		if err != nil {
			return nil, fmt.Errorf("measure the disk usage of the change log of shard %d: %w", shard, err)
		}
		changes += n
	}

	data, errData := store.EstimateDiskUsage(kv.Span{Upper: local})
	rest, errRest := store.EstimateDiskUsage(kv.Span{Lower: local})
	if err := errors.Join(errData, errRest); err != nil {
		return nil, err
	}

	tables = data + rest
	return []DiskPart{
		{Name: "lists and counters", Bytes: data},
		{Name: "outbox and shard metadata", Bytes: rest - min(changes, rest)},
		{Name: "change log", Bytes: changes, Excluded: true},
	}, nil
}

// StoreMetrics returns the metrics of a single node's Pebble stores, by store and by name without
// the prefix "liana_store_".
func StoreMetrics(ctx context.Context, s Server) (map[string]map[string]float64, error) {
	text, err := s.(*lianaServer).metrics(ctx)
	stores := map[string]map[string]float64{}
	sample := regexp.MustCompile(`(?m)^liana_store_(\w+)\{store="(\w+)"\} (\S+)$`)
	for _, m := range sample.FindAllStringSubmatch(text, -1) {
		if stores[m[2]] == nil {
			stores[m[2]] = map[string]float64{}
		}
		if stores[m[2]][m[1]], err = strconv.ParseFloat(m[3], 64); err != nil {
			break
		}
	}
	_, found := stores["state"]["written_bytes_total"]
	if err == nil && !found {
		err = errors.New("the node does not report the metric liana_store_written_bytes_total")
	}
	return stores, err
}
